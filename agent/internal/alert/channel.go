package alert

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"trinas/agent/config"
	"trinas/agent/internal/program"
	"trinas/replica/text"
)

// Sendmail is where every mail server on Debian installs its program for local mail.
const Sendmail = "/usr/sbin/sendmail"

const (
	// sendTimeout is how long sendmail or the command may run.
	sendTimeout = 30 * time.Second
	// checkTimeout is how long the mail server may take to say whether it is running.
	checkTimeout = 2 * time.Second
	// maxOutputBytes is how much of a list in a program's output is reported.
	maxOutputBytes = 300
	// maxReadBytes is how much of a program's output is kept.
	maxReadBytes = 64 << 10
)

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
		command := program.Command{Name: "/bin/sh", Args: []string{"-c", l.Config.Command}, Input: strings.NewReader(m.body()),
			Env: m.environment(), Limit: sendTimeout}
		if _, err = run(ctx, command); err != nil {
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
	ctx, cancel := context.WithTimeoutCause(ctx, sendTimeout, fmt.Errorf("%w within %s", program.ErrTimeout, sendTimeout))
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
	if err = l.sendMail(ctx, m, to); err == nil && errors.Is(cause, program.ErrTimeout) {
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
	sendmail := program.Command{Name: l.Sendmail, Args: append([]string{"-i", "-Ftrinas"}, to...), Input: strings.NewReader(m.mail(to)),
		Limit: sendTimeout}
	if _, err := run(ctx, sendmail); err != nil {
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
	if program.IsInstalled(postfix) {
		if _, err := run(ctx, program.Command{Name: postfix, Args: []string{"status"}, Limit: checkTimeout}); err != nil {
			return target, fmt.Errorf("mail would stay in the queue, because postfix status fails (%w); run systemctl restart postfix", err)
		}
	}
	return target, nil
}

func (l Local) findSendmail() error {
	if l.Sendmail == "" {
		return errors.New("an agent that was not started by trinas.service sends no mail; start it with systemctl, or set alert.command")
	}
	if !program.IsInstalled(l.Sendmail) {
		return fmt.Errorf("no mail can be sent, because %s is not installed; install a mail server (apt install postfix), set alert.command, "+
			`or turn alerts off with alert.mail = ""`, l.Sendmail)
	}
	return nil
}

// run returns all that a successful program has printed. Its error leaves out the command line, which may hold a secret.
func run(ctx context.Context, c program.Command) (string, error) {
	c.WithStderr, c.KeepLocale, c.MaxBytes = true, true, maxReadBytes
	out, err := c.Output(ctx)
	if failure, is := errors.AsType[*program.Error](err); is {
		failure.Said = text.Line(failure.Said)
		return "", program.Reason(failure)
	}
	return string(out), nil
}
