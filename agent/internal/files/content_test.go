package files

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"errors"
	"strings"
	"testing"
)

// Goal: an archive is refused as a disk, with the command that unpacks it. Under its own name it is a file like any other.
func TestCheckContent_Archives(t *testing.T) {
	var tarred, zipped bytes.Buffer
	tw, zw := tar.NewWriter(&tarred), zip.NewWriter(&zipped)
	_, err := zw.Create("disk.raw")
	if err := errors.Join(err, zw.Close(), tw.WriteHeader(&tar.Header{Name: "disk.raw"}), tw.Close()); err != nil {
		t.Fatal(err)
	}
	for command, head := range map[string][]byte{"tar -xf": tarred.Bytes(), "unzip": zipped.Bytes()} {
		for _, file := range []string{"a.raw", "a.qcow2"} {
			if err := checkContent(file, head, false); err == nil || !strings.Contains(err.Error(), command) {
				t.Errorf("%s: %v, want the advice %s", file, err, command)
			}
		}
		if err := errors.Join(checkContent("import/a.ova", head, false), checkContent("a.raw", head, true)); err != nil {
			t.Error(err)
		}
	}
}
