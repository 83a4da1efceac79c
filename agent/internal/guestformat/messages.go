package guestformat

import "regexp"

// AddStorage returns the command that makes a volume a storage of Proxmox.
func AddStorage(volume string) string {
	return "pvesm add trinas " + volume + " --trinas-mode block --content images,rootdir"
}

// credentials matches the user and the password in a URL, as in iscsi://user%password@host/target/0.
var credentials = regexp.MustCompile(`://.*@`)

// WithoutSecret returns the source of a disk as messages may show it.
func WithoutSecret(source string) string { return credentials.ReplaceAllString(source, "://") }
