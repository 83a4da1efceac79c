package clustercmd

import (
	"context"
	"fmt"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/replica"
)

// waitNotice tells the admin why a verification waits, once for each reason. Unlike progress, the
// notice stays on the screen, and is never held back in a pipe.
type waitNotice struct {
	line *base.Progress
	said string
}

// update reports whether the verification of v waits.
func (n *waitNotice) update(v replica.VolumeStatus) (waits bool) {
	why := ""
	switch {
	case v.Primary == "":
		why = "the volume has no primary, which needs a majority of its nodes (see trinas status)"
	case v.Verify != nil && v.Verify.State == replica.VerifyPaused:
		why = fmt.Sprintf("%s. It continues automatically. To cancel it: trinas verify %s --stop",
			v.Verify.Waiting, v.Name)
	}
	if why != "" && why != n.said {
		n.line.Note(fmt.Sprintf("The verification of %s waits: %s", v.Name, why))
	}
	n.said = why
	return why != ""
}

// requestVerify sends the request, which blocks while the volume has no primary, and says so
// meanwhile.
func requestVerify(ctx context.Context, client *control.Client, name string, req replica.VerifyRequest, notice *waitNotice) error {
	answered := make(chan error, 1)
	go func() { answered <- client.Verify(ctx, name, req) }()
	for {
		select {
		case err := <-answered:
			return err
		case <-time.After(base.PollInterval):
			if v, err := base.VolumeOf(ctx, client, name); err == nil && v.Primary == "" {
				notice.update(v)
			}
		}
	}
}
