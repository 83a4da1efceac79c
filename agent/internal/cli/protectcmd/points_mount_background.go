package protectcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/points"
	"trinas/agent/internal/term"
)

// backgroundVariable tells trinas points mount that it is the background process of another one, which
// waits and keeps the terminal. The two exchange JSON over pipes, so no key is in a command line or a file:
//
//	standard input     mountKeys, and then a passphrase for each question
//	file descriptor 3  a mountReport for each question, and one when the point is mounted
const backgroundVariable = "TRINAS_MOUNT_IN_BACKGROUND"

type mountKeys struct {
	Known  [][]byte
	CanAsk bool
}

type mountReport struct {
	Locked   string // the device whose passphrase is wanted, or "" once the point is mounted
	Again    bool
	Complete bool
}

// maxKeyBytes is the limit of cryptsetup for a key file.
const maxKeyBytes = 8 << 20

// readKey reads a key file, or in if its name is "-".
func readKey(in io.Reader, name string) ([]byte, error) {
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return nil, fmt.Errorf("--key-file: %w: name a file with a LUKS key or passphrase", err)
		}
		defer file.Close()
		in = file
	} else if term.IsTerminal(in) {
		return nil, errors.New("--key-file -: the terminal would show the passphrase: leave out the flag to be asked for it")
	}
	key, err := io.ReadAll(io.LimitReader(in, maxKeyBytes+1))
	if err == nil && (len(key) == 0 || len(key) > maxKeyBytes) {
		err = fmt.Errorf("it is empty, or larger than %d MiB", maxKeyBytes>>20)
	}
	if err != nil {
		return nil, fmt.Errorf("--key-file %s: %w: name a file with a LUKS key or passphrase", name, err)
	}
	return key, nil
}

// mountInBackground repeats this command in a session of its own, and returns when that is ready or has failed.
func (c *Commands) mountInBackground(cmd *cobra.Command, self string, keyFiles []string) error {
	ctx, in := cmd.Context(), cmd.InOrStdin()
	keys := points.Keys{}
	for _, name := range keyFiles {
		key, err := readKey(in, name)
		if err != nil {
			return err
		}
		keys.Known = append(keys.Known, key)
	}
	if term.IsTerminal(in) {
		keys.Ask = func(device string, again bool) ([]byte, error) {
			question := fmt.Sprintf("Passphrase for %s (Enter skips it): ", device)
			if again {
				question = "That passphrase does not fit. " + question
			}
			return term.AskSecretUntil(ctx, in.(*os.File), c.ErrOut, question)
		}
	}
	child := exec.Command(self, os.Args[1:]...)
	answers, err := child.StdinPipe()
	if err != nil {
		return err
	}
	defer answers.Close()
	reports, theirs, err := os.Pipe()
	if err != nil {
		return err
	}
	defer reports.Close()
	child.Env, child.ExtraFiles = append(os.Environ(), backgroundVariable+"=1"), []*os.File{theirs}
	child.Stdout, child.Stderr, child.SysProcAttr = os.Stdout, os.Stderr, &syscall.SysProcAttr{Setsid: true}
	err = child.Start()
	if theirs.Close(); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = child.Process.Signal(syscall.SIGTERM) })()
	if complete, err := awaitMount(reports, answers, keys); err == nil && complete {
		return nil
	} else if err == nil {
		return mountIncomplete
	}
	answers.Close() // it may wait for a passphrase
	if err := child.Wait(); child.ProcessState.ExitCode() != 1 {
		return fmt.Errorf("the mount's process has ended (%v): repeat the command", err)
	}
	return base.ExitStatus(1) // it has printed its error
}

// awaitMount answers the background process until that has mounted the point.
func awaitMount(reports io.Reader, answers io.Writer, keys points.Keys) (complete bool, err error) {
	from, to := json.NewDecoder(reports), json.NewEncoder(answers)
	var answer any = mountKeys{keys.Known, keys.Ask != nil}
	for {
		var report mountReport
		if err := to.Encode(answer); err != nil {
			return false, err
		}
		if err := from.Decode(&report); err != nil || report.Locked == "" {
			return report.Complete, err
		}
		if answer, err = keys.Ask(report.Locked, report.Again); err != nil {
			return false, err
		}
	}
}

// waiter is the waiting command, as its background process sees it.
type waiter struct {
	answers *json.Decoder
	reports io.WriteCloser
}

func waitingCommand() waiter {
	syscall.CloseOnExec(3)
	return waiter{json.NewDecoder(os.Stdin), os.NewFile(3, "the waiting command")}
}

func (w waiter) report(r mountReport) error { return json.NewEncoder(w.reports).Encode(r) }

func (w waiter) keys() (keys points.Keys, err error) {
	var given mountKeys
	if err := w.answers.Decode(&given); err != nil {
		return keys, fmt.Errorf("the waiting command has ended (%w): repeat it", err)
	}
	if keys.Known = given.Known; given.CanAsk {
		keys.Ask = w.ask
	}
	return keys, nil
}

func (w waiter) ask(device string, again bool) (passphrase []byte, err error) {
	if w.report(mountReport{Locked: device, Again: again}) != nil || w.answers.Decode(&passphrase) != nil {
		return nil, fmt.Errorf("the question for the passphrase of %s was interrupted: repeat the command, or give --key-file", device)
	}
	return passphrase, nil
}

// release lets the waiting command end, and closes its output. It fails if that command was killed.
func (w waiter) release(complete bool) error {
	defer w.reports.Close()
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	if err := errors.Join(unix.Dup3(int(null.Fd()), 1, 0), unix.Dup3(int(null.Fd()), 2, 0), os.Chdir("/")); err != nil {
		return err
	}
	return w.report(mountReport{Complete: complete})
}
