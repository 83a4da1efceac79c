package alert

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/agent/config"
	"trinas/replica/text"
)

// Sendmail is where every mail server on Debian installs its program for local mail.
const Sendmail = "/usr/sbin/sendmail"

const (
	// sendTimeout is how long sendmail or the command may run.
	sendTimeout = 30 * time.Second
	// checkTimeout is how long the mail server may take to say whether it is running.
	checkTimeout = 2 * time.Second
	// outputGrace is how long a background process may keep the output of a finished program open.
	outputGrace = 200 * time.Millisecond
	// maxOutputBytes is how much of a failed program's output is reported.
	maxOutputBytes = 300
	// maxReadBytes is how much of a program's output is kept.
	maxReadBytes = 64 << 10
)

var errTimeout = errors.New("it did not finish")

// partialError is the error of a message that may have reached some of its recipients.
type partialError struct{ error }

func isPartial(err error) bool { return errors.As(err, new(partialError)) }

// Channel delivers messages. Its methods return when ctx ends, and after a time limit of their own.
// They also return the target in words, such as "mail to root".
type Channel interface {
	Send(ctx context.Context, m Message) (target string, err error)
	// Check looks for reasons why no message would arrive. The target is "" if alerts are off.
	Check(ctx context.Context) (target string, err error)
	// Record adds changes to Proxmox's cluster log, if there is one. It also does so while alerts are off.
	Record(ctx context.Context, changes []Change) error
}

// Local is a Channel that runs sendmail or the command as a child of this process.
type Local struct {
	Config config.Alert
	// Sendmail is the path of the program. "" means that this process must not send mail.
	Sendmail string
	// Proxmox gets root's mail as a notification, which has a severity.
	Proxmox Proxmox
}

// The command line may contain a password, so events and errors name only the key.
const commandTarget = "alert.command"

func (l Local) target() string {
	if l.Config.Command != "" {
		return commandTarget
	}
	return describe(l.recipients())
}

// recipients says whether Proxmox gets a notification, and who gets a mail.
func (l Local) recipients() (notify bool, mailTo []string) {
	all := l.Config.Recipients()
	if !slices.Contains(all, "root") || !l.Proxmox.takesRootMail() {
		return false, all
	}
	return true, slices.DeleteFunc(all, func(to string) bool { return to == "root" })
}

func describe(notify bool, mailTo []string) string {
	var ways []string
	if notify {
		ways = append(ways, proxmoxTarget)
	}
	if len(mailTo) > 0 {
		ways = append(ways, "mail to "+strings.Join(mailTo, ", "))
	}
	return strings.Join(ways, ", and ")
}

// Record implements Channel.
func (l Local) Record(ctx context.Context, changes []Change) error {
	return l.Proxmox.record(ctx, changes)
}

// Send implements Channel.
func (l Local) Send(ctx context.Context, m Message) (string, error) {
	var err error
	switch l.target() {
	case "":
		return "", errors.New("alerts are turned off: set alert.mail or alert.command in trinas.toml")
	case commandTarget:
		cmd := exec.Command("/bin/sh", "-c", l.Config.Command)
		cmd.Stdin, cmd.Env = strings.NewReader(m.body()), append(os.Environ(), m.environment()...)
		if err = run(ctx, cmd, sendTimeout); err != nil {
			err = fmt.Errorf("alert.command: %w; correct it in trinas.toml, then run trinas alert test", err)
		}
	default:
		return l.notifyAndMail(ctx, m)
	}
	return commandTarget, err
}

// notifyAndMail sends root a mail after all if Proxmox does not take the notification. A failed target is no reason
// for that, because the mail would go to the same one.
func (l Local) notifyAndMail(ctx context.Context, m Message) (target string, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, sendTimeout, fmt.Errorf("%w within %s", errTimeout, sendTimeout))
	defer cancel()
	notify, to := l.recipients()
	if !notify {
		return describe(false, to), l.sendMail(ctx, m, to)
	}
	log, err := l.Proxmox.notify(ctx, m)
	if err != nil {
		return l.mailInstead(ctx, m, err)
	}
	if target, err = l.Proxmox.outcome(ctx, m, log); len(to) == 0 {
		return target, err
	}
	target += ", and " + describe(false, to)
	if mailErr := l.sendMail(ctx, m, to); mailErr != nil || err == nil {
		return target, mailErr
	}
	return target, partialError{err}
}

// mailInstead mails all recipients after a notification has failed with cause.
func (l Local) mailInstead(ctx context.Context, m Message, cause error) (target string, err error) {
	to := l.Config.Recipients()
	target = fmt.Sprintf("%s, because %s failed: %v", describe(false, to), proxmoxTarget, cause)
	if err = l.sendMail(ctx, m, to); err == nil && errors.Is(cause, errTimeout) {
		// A target that hangs will not get the mail either, but those after it may.
		err = partialError{fmt.Errorf("%s: %w, so a target may be unreachable; %s", proxmoxTarget, cause, notificationsAdvice)}
	}
	return target, err
}

func (l Local) sendMail(ctx context.Context, m Message, to []string) error {
	if err := l.findSendmail(); err != nil {
		return err
	}
	// The recipients are arguments, so no header can add one. config has checked their form.
	cmd := exec.Command(l.Sendmail, append([]string{"-i", "-Ftrinas"}, to...)...)
	cmd.Stdin = strings.NewReader(m.mail(to))
	if err := run(ctx, cmd, sendTimeout); err != nil {
		return fmt.Errorf("%s: %w; see the mail server's log, then run trinas alert test", l.Sendmail, err)
	}
	return nil
}

// Check implements Channel. Only a test message can show whether a command works.
func (l Local) Check(ctx context.Context) (string, error) {
	target := l.target()
	if target == "" || target == commandTarget {
		return target, nil
	}
	if err := l.findSendmail(); err != nil {
		return target, err
	}
	// Postfix's sendmail accepts mail even while Postfix is stopped.
	postfix := filepath.Join(filepath.Dir(l.Sendmail), "postfix")
	if _, err := exec.LookPath(postfix); err == nil {
		if err := run(ctx, exec.Command(postfix, "status"), checkTimeout); err != nil {
			return target, fmt.Errorf("mail would stay in the queue, because postfix status fails (%w); run systemctl restart postfix", err)
		}
	}
	return target, nil
}

func (l Local) findSendmail() error {
	if l.Sendmail == "" {
		return errors.New("an agent that was not started by trinas.service sends no mail; start it with systemctl, or set alert.command")
	}
	if _, err := exec.LookPath(l.Sendmail); err != nil {
		return fmt.Errorf("no mail can be sent, because %s is not installed; install a mail server (apt install postfix), set alert.command, "+
			`or turn alerts off with alert.mail = ""`, l.Sendmail)
	}
	return nil
}

// run runs cmd, and kills it with its children when ctx ends or after limit. It does not wait for a
// killed process, which may hang in the kernel. The error includes the start of the output.
func run(ctx context.Context, cmd *exec.Cmd, limit time.Duration) error {
	_, err := output(ctx, cmd, limit)
	return err
}

// output is like run, and returns what a successful program has printed.
func output(ctx context.Context, cmd *exec.Cmd, limit time.Duration) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("%w within %s", errTimeout, limit))
	defer cancel()
	var out outputStart
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &out, outputGrace
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case <-ctx.Done():
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may have just ended
		return "", context.Cause(ctx)
	case err := <-ended:
		if err == nil || errors.Is(err, exec.ErrWaitDelay) {
			return string(out), nil
		}
		if said := strings.TrimSpace(string(out[:min(len(out), maxOutputBytes)])); said != "" {
			return "", fmt.Errorf("%w: %s", err, text.Message(said))
		}
		return "", err
	}
}

// outputStart keeps the first maxReadBytes that are written to it.
type outputStart []byte

func (o *outputStart) Write(p []byte) (int, error) {
	*o = append(*o, p[:min(len(p), maxReadBytes-len(*o))]...)
	return len(p), nil
}
