package points

import (
	"bytes"
	"fmt"
	"path"
)

// keyFile is in the machine's memory.
const keyFile = "/dev/trinas-key"

// maxQuestions bounds the passphrases that are asked for one device.
const maxQuestions = 3

// cryptsetupWrongKey is an exit status of cryptsetup.
const cryptsetupWrongKey = 2

// Keys unlock LUKS devices.
type Keys struct {
	// Known has the contents of key files. Each is tried on each device.
	Known [][]byte
	// Ask returns a passphrase for a device that no known key fits, or nothing to leave it locked. again is
	// set after a wrong one. Ask may be nil.
	Ask func(device string, again bool) ([]byte, error)
}

// unlock examines what is inside a LUKS device. That keeps the device's name.
func (s *survey) unlock(d device) {
	mapped := s.mapperName()
	tried, err := s.tryKeys(func(key []byte) error {
		if s.fatal == nil {
			s.fatal = s.machine.putKey(key)
		}
		_, err := s.run("sh", "-c", `cryptsetup open --type luks --key-file "$1" "$2" "$3"; status=$?; rm "$1"; exit $status`, "sh", keyFile, d.path, mapped)
		return err
	}, d.name)
	switch {
	case !tried:
		s.notShown(d.name, d.kind, "it is encrypted: give --key-file, or type its passphrase at a terminal")
	case failedWith(err, cryptsetupWrongKey):
		s.notShown(d.name, d.kind, "it is encrypted, and no given key or passphrase fits")
	case err != nil:
		s.notShown(d.name, d.kind, fmt.Sprintf("it cannot be unlocked: %v", err))
	default:
		s.noFiles(d.name, d.kind, "unlocked")
		s.examine(d.inner(path.Join("/dev/mapper", mapped), d.name))
	}
}

// tryKeys calls open until it returns something other than a wrong key, and returns its last result.
func (s *survey) tryKeys(open func(key []byte) error, device string) (tried bool, err error) {
	for _, key := range s.keys.Known {
		err, tried = open(key), true
		// A key is the whole file, but a passphrase in a file usually has a line end after it.
		if line := bytes.TrimRight(key, "\r\n"); failedWith(err, cryptsetupWrongKey) && 0 < len(line) && len(line) < len(key) {
			err = open(line)
		}
		if !failedWith(err, cryptsetupWrongKey) {
			return true, err
		}
	}
	for asked := 0; asked < maxQuestions && s.keys.Ask != nil && s.fatal == nil; asked++ {
		var key []byte
		if key, s.fatal = s.keys.Ask(device, asked > 0); len(key) == 0 {
			break
		}
		if err, tried = open(key), true; err == nil {
			s.keys.Known = append(s.keys.Known, key) // a guest's devices often share one
		}
		if !failedWith(err, cryptsetupWrongKey) {
			break
		}
	}
	return tried, err
}
