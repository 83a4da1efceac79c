package term

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"

	xterm "golang.org/x/term"
)

// Ask asks a question, and returns the line that the user types. asked is false if in is not a terminal.
func Ask(in io.Reader, out io.Writer, question string) (typed string, asked bool) {
	if !IsTerminal(in) {
		return "", false
	}
	fmt.Fprint(out, question)
	line, _ := bufio.NewReader(in).ReadString('\n') // after an error, this is the input so far
	return strings.TrimSpace(line), true
}

// AskSecret is like Ask, but the terminal does not show what is typed.
func AskSecret(in *os.File, out io.Writer, question string) ([]byte, error) {
	fmt.Fprint(out, question)
	defer fmt.Fprintln(out)
	return xterm.ReadPassword(int(in.Fd()))
}

// IsTerminal reports whether a reader or writer is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && xterm.IsTerminal(int(f.Fd()))
}
