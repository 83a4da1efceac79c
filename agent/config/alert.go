package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2"
)

// Alert is the table [alert]: messages about changes of the health verdict. Command takes the place
// of Mail. If both are "", the node sends no messages.
type Alert struct {
	Mail     string   `toml:"mail"` // recipients, separated by commas
	Command  string   `toml:"command"`
	Delay    Duration `toml:"delay"`
	Interval Duration `toml:"interval"`
}

// recipient is a local user or a mail address that sendmail cannot take for an option, a file or a
// command.
var recipient = regexp.MustCompile(`^\w[\w.%+='-]{0,63}(@[a-zA-Z0-9][a-zA-Z0-9.-]{0,252})?$`)

// Recipients returns the entries of Mail.
func (a Alert) Recipients() []string {
	if a.Mail == "" {
		return nil
	}
	return SplitAddresses(a.Mail)
}

// Validate reports the first key of the table whose value cannot work.
func (a Alert) Validate() error {
	for _, to := range a.Recipients() {
		if !recipient.MatchString(to) {
			return fmt.Errorf("alert.mail: %q must be a local user or a mail address, such as \"root\" or \"ops@example.com\"; put commas between several", to)
		}
	}
	if a.Command != "" && strings.TrimSpace(a.Command) == "" || strings.ContainsRune(a.Command, 0) {
		return errors.New(`alert.command: it is blank or contains a NUL character; write a shell command, or "" for none`)
	}
	if err := inRange("alert.delay", a.Delay, Duration(2*time.Second), Duration(time.Hour)); err != nil {
		return err
	}
	return inRange("alert.interval", a.Interval, 0, Duration(24*time.Hour))
}

// LoadAlert returns the defaults with alert.mail and alert.command from the file at path. Unlike LoadFile, it
// ignores all mistakes elsewhere, because an alert must be able to report them. If those two keys are unusable,
// mail goes to root.
func LoadAlert(path string) Alert {
	a := Default().Alert
	b, err := readFile(path, true)
	if err == nil {
		b, err = DecodeText(b)
	}
	if err != nil {
		return a
	}
	var file struct {
		Alert struct{ Mail, Command *string }
	}
	if toml.Unmarshal(b, &file) != nil {
		for _, l := range splitLines(b) {
			if key := strings.ToLower(l.key); key == "alert.mail" || key == "alert.command" {
				_ = toml.Unmarshal([]byte(key+" = "+l.value), &file) // a line with a mistake is skipped
			}
		}
	}
	if command := file.Alert.Command; command != nil {
		if a.Command = *command; a.Validate() != nil {
			a.Command = ""
		}
	}
	if mail := file.Alert.Mail; mail != nil {
		if a.Mail = *mail; a.Validate() != nil {
			a.Mail = Default().Alert.Mail
		}
	}
	return a
}
