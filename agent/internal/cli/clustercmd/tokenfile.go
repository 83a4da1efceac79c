package clustercmd

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"trinas/agent/config"
	"trinas/agent/internal/term"
)

// maxTokenFileBytes is more than the line that trinas token prints.
const maxTokenFileBytes = 4096

// readToken reads a token, or the line that ends in one, from a file; "-": from in, without an echo where that is a terminal.
func (c *Commands) readToken(in io.Reader, name string, witness bool) (string, error) {
	from := "standard input"
	var text []byte
	var err error
	if name == "-" && term.IsTerminal(in) {
		text, err = term.AskSecret(in.(*os.File), c.ErrOut, "Token: ")
	} else {
		if name != "-" {
			file, err := os.Open(name)
			if err != nil {
				return "", fmt.Errorf("--token-file: %w: name a file that holds what trinas token prints on a member", err)
			}
			defer file.Close()
			in, from = file, name
		}
		text, err = io.ReadAll(io.LimitReader(in, maxTokenFileBytes))
	}
	if err != nil {
		return "", fmt.Errorf("--token-file: read %s: %w", from, err)
	}
	if text, err = config.DecodeText(text); err != nil {
		return "", fmt.Errorf("--token-file: %s%w", from, err)
	}
	words := strings.Fields(string(text))
	if i := slices.Index(words, "--witness"); i >= 0 {
		if !witness {
			return "", fmt.Errorf("--token-file: %s has the line for a witness: add --witness, or give the token alone for a node with data", from)
		}
		words = words[:i]
	}
	if len(words) == 0 {
		return "", fmt.Errorf("--token-file: %s holds no token: trinas token on a member prints one", from)
	}
	return words[len(words)-1], nil
}
