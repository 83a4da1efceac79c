package cli

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// answer puts a question to whoever sits at a terminal, and returns what was typed. asked is false where nobody does.
func answer(in io.Reader, out io.Writer, question string) (typed string, asked bool) {
	if f, ok := in.(*os.File); !ok || !term.IsTerminal(int(f.Fd())) {
		return "", false
	}
	fmt.Fprint(out, question)
	line, _ := bufio.NewReader(in).ReadString('\n') // an error: what came before it, which mostly is nothing
	return strings.TrimSpace(line), true
}
