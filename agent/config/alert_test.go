package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Goal: only users and mail addresses are accepted as recipients, and errors name the key.
func TestAlert_Validate(t *testing.T) {
	for mail, valid := range map[string]bool{
		"": true, "root": true, "root, first.last+pve@example.com": true,
		"-bd": false, "root ops": false, "root,": false, "|sh": false, "/tmp/x": false, "root\nBcc: x": false, "a@": false,
	} {
		c := Default()
		c.Node.Name, c.Alert.Mail = "n1", mail
		if err := c.Validate(); (err == nil) != valid || err != nil && (!strings.HasPrefix(err.Error(), "alert.mail") || strings.Contains(err.Error(), "\n")) {
			t.Errorf("%q: %v", mail, err)
		}
	}
	for key, a := range map[string]Alert{"alert.command": {Command: " "}, "alert.delay": {}, "alert.interval": {Delay: Default().Alert.Delay, Interval: -1}} {
		if err := a.Validate(); err == nil || !strings.HasPrefix(err.Error(), key) {
			t.Errorf("%s: %v", key, err)
		}
	}
}

// Goal: no mistake in the file keeps an alert from being sent, and the admin's settings hold where they can be read.
func TestLoadAlert(t *testing.T) {
	for text, want := range map[string]string{
		"[alert]\ncommand = 'x'\n[metrics]\nlisen = ':1'\n":        "root x",
		"[alert]\ncommand = 'x' # y\ndelay = soon\nmail = 'ops'\n": "ops x",
		"\ufefflog_level = info\r\n[alert]\r\ncommand = \"x\"\r\n": "root x",
		"[alert]\nmail = ''\n[nfs\n":                               " ",
		"[alert]\nmail = '-bd'\ncommand = ' '\n":                   "root ",
		"[alert]\ncommand = x\n":                                   "root ",
	} {
		path := filepath.Join(t.TempDir(), "trinas.toml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if a := LoadAlert(path); a.Mail+" "+a.Command != want {
			t.Errorf("%q gives %+v", text, a)
		}
	}
}
