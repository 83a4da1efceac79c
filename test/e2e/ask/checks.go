package ask

import (
	"context"
	"fmt"
	"strings"
	"time"

	"trinas/test/internal/wait"
)

// Checks are those that a scenario's program makes on the host; checks.sh has the words for a guest's. One goroutine reports them.
type Checks struct {
	Failed bool // one has
}

// Report tells the runner of a check, and returns its error.
func (c *Checks) Report(name string, err error) error {
	if err == nil {
		fmt.Println("ok", name)
		return nil
	}
	c.Failed = true
	fmt.Printf("not ok %s: %s\n", name, strings.ReplaceAll(err.Error(), "\n", "; "))
	return err
}

// Await waits until a condition holds, for a time at most; it looks every 20 ms.
func Await(ctx context.Context, most time.Duration, what string, holds func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	for {
		ok, err := holds()
		if ok || err != nil {
			return err
		}
		if wait.Sleep(ctx, 20*time.Millisecond) != nil {
			return fmt.Errorf("waiting for %s: %w", what, ctx.Err())
		}
	}
}
