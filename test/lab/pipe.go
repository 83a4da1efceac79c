package lab

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
)

// Pipe is CLI for more data than fits into memory. The command reads from in and writes to out.
// Either may be nil.
func (n *Node) Pipe(ctx context.Context, in io.Reader, out io.Writer, args ...string) error {
	cmd := exec.CommandContext(ctx, n.binary, append(args, "--socket", n.Socket())...)
	detach(cmd)
	var stderr strings.Builder
	cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("node %s: trinas %s: %w: %s", n.Name, strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return nil
}
