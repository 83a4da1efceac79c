package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"trinas/replica/text"

	"github.com/spf13/cobra"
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

// confirm returns nil if --yes was given, or if the user agrees to what would happen.
func (c *cli) confirm(cmd *cobra.Command, yes bool, consequence string) error {
	if yes {
		return nil
	}
	typed, asked := answer(cmd.InOrStdin(), c.errOut, text.Line(consequence)+". Continue? [y/N] ")
	switch {
	case !asked:
		return fmt.Errorf("%s: add --yes to proceed", consequence)
	case !strings.EqualFold(typed, "y") && !strings.EqualFold(typed, "yes"):
		return errors.New("nothing was changed: answer y, or add --yes")
	}
	return nil
}
