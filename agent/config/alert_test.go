package config

import (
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
