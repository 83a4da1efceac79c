package reclaim

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Goal: each setting is applied on Proxmox, unless the admin has made it in any of the usual ways.
func TestApply(t *testing.T) {
	for script, want := range map[string]string{
		":": "n 1",
		"printf '#vm.swappiness=60\n; vm.swappiness=9\n' >etc/sysctl.conf": "n 1",
		"printf 'a=1\r\n  vm.swappiness = 60\r\n' >etc/sysctl.d/9.conf":    "n 60",
		"echo -vm/swappiness=60 >etc/sysctl.conf":                          "n 60",
		"echo quiet sysctl.vm.swappiness=60 >proc/cmdline":                 "n 60",
		"echo 10 >" + swappinessFile:                                       "n 10",
		"echo 'w- /" + lruFile + " - - - - y' >etc/tmpfiles.d/lru.conf":    "0x0007 1",
		"echo 'kernel/mm/lru_gen/enabled = y' >etc/sysfs.conf":             "0x0007 1",
		"echo 0x0006 >" + lruFile:                                          "0x0006 1",
		"rm " + lruFile:                                                    " 1",
		"rm usr/bin/pvesh":                                                 "0x0007 60",
		"touch run/systemd/container":                                      "0x0007 60",
		"ln -s /dev/null etc/systemd/system/" + Unit:                       "0x0007 60",
	} {
		cmd := exec.Command("sh", "-ec", "mkdir -p etc/sysctl.d etc/tmpfiles.d etc/systemd/system run/systemd usr/bin proc/sys/vm sys/kernel/mm/lru_gen;"+
			"touch usr/bin/pvesh; echo 60 >"+swappinessFile+"; echo 0x0007 >"+lruFile+";"+script)
		cmd.Dir = t.TempDir()
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %s", script, out)
		}
		_, err := Apply(cmd.Dir)
		lru, _ := os.ReadFile(cmd.Dir + "/" + lruFile)
		swappiness, _ := os.ReadFile(cmd.Dir + "/" + swappinessFile)
		if got := strings.ReplaceAll(string(lru)+" "+string(swappiness), "\n", ""); got != want || err != nil {
			t.Errorf("%s: the values are %q (%v), want %q", script, got, err, want)
		}
	}
}
