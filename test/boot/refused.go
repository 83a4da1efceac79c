package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// refuseConfiguration has an agent refuse its configuration, as the unit runs it, while a request waits at its socket.
const refuseConfiguration = `set -e
cd /etc/trinas
cp -p trinas.toml trinas.toml.good
sed -i '1i no_such_key = 1' trinas.toml
systemctl restart --no-block trinas.service
`

// refused gives an agent a configuration that it refuses: its reason is in the journal every other second and not more often, though
// a request waits; a stop does not wait for the pause; and mended it serves again.
func (t *trial) refused(ctx context.Context) error {
	m := t.nodes[0]
	began := time.Now()
	if _, err := m.Run(ctx, "sh", "-c", refuseConfiguration); err != nil {
		return err
	}
	const tries = 4
	var at []float64 // when the journal has a reason, in seconds
	soon, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	err := m.Await(soon, "the agent to refuse its configuration again and again", func() error {
		out, err := m.Run(soon, "journalctl", "-u", "trinas", "-o", "short-unix", "--no-hostname", fmt.Sprintf("--since=@%d", began.Unix()))
		at = nil
		for line := range strings.Lines(string(out)) {
			stamp, text, _ := strings.Cut(line, " ")
			if seconds, err := strconv.ParseFloat(stamp, 64); err == nil && strings.Contains(text, "no_such_key") {
				at = append(at, seconds)
			}
		}
		if err == nil && len(at) < tries {
			err = fmt.Errorf("it did %d times", len(at))
		}
		return err
	})
	if err != nil {
		return err
	}
	each := time.Duration((at[tries-1] - at[0]) / (tries - 1) * float64(time.Second))
	report(m.Name+": a configuration that is refused: told every", each, 0)
	if each < 1900*time.Millisecond {
		return errors.New("that is more often than every other second")
	}
	began = time.Now()
	if _, err := m.Run(ctx, "systemctl", "stop", "trinas.socket", "trinas.service"); err != nil {
		return err
	}
	report(m.Name+": systemctl stop meanwhile", time.Since(began), time.Second)
	if _, err := m.Run(ctx, "mv", "/etc/trinas/trinas.toml.good", "/etc/trinas/trinas.toml"); err != nil {
		return err
	}
	if _, err := m.Run(ctx, "systemctl", "start", "trinas.socket", "trinas.service"); err != nil {
		return err
	}
	return errors.Join(t.settled(ctx), t.allGoOn(ctx))
}
