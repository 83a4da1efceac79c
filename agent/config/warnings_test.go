package config

import (
	"strings"
	"testing"
)

// Goal: an implausible value gives one warning with its effect and its fix, and a sound one none.
func TestWarnings(t *testing.T) {
	for _, tt := range [][3]string{
		{"resync.rate", `100`, `100 bytes per second, so a resync takes 12427.6 days for 100 GiB: for 100 MiB per second, write "100M"`},
		{"resync.rate", `"100K"`, `set at least "1M"`}, {"resync.rate", `"10G"`, "bytes, not bits"},
		{"resync.rate", `"1M"`, ""}, {"resync.rate", `0`, ""}, {"resync.rate", `"auto"`, ""},
		{"resync.fallback_rate", `25`, `"25M"`}, {"verify.rate", `"50"`, `"50M"`},
		{"checkpoint.incremental_above", `512`, "add a unit"}, {"checkpoint.incremental_above", `0`, ""},
		{"checkpoint.interval", `"1s"`, `at least "5s"`}, {"log.cache", `"1G"`, "an eighth of memory.limit"},
		{"log.stuck_after", `"1h"`, `at most "5m"`}, {"memory.limit", `"64M"`, ""},
		{"placement.replace_after", `"1m"`, "a reboot"}, {"placement.replace_after", `"1h"`, ""},
		{"verify.interval", `"1h"`, "many times a day"}, {"verify.interval", `"0"`, ""},
		{"raft.election", `"1m"`, "time out"}, {"nfs.max_connections", `2`, "refused"},
		{"metrics.listen", `":0"`, "every start"}, {"metrics.listen", `":9100"`, ""},
	} {
		key, value, want := tt[0], tt[1], tt[2]
		c, err := validated(setting(key, value))
		if err != nil {
			t.Fatal(err)
		}
		got := c.Warnings()
		if want == "" && len(got) > 0 || want != "" && (len(got) != 1 || got[0].Key != key || !strings.Contains(got[0].Text+": "+got[0].Next, want)) {
			t.Errorf("%s = %s: %q, want %q", key, value, got, want)
		}
	}
	machine, err := machineMemory()
	c := Default()
	c.Memory = Memory{Limit: 2 * machine, Tables: 2 * machine}
	if got := c.Warnings(); err != nil || len(got) != 2 {
		t.Errorf("twice the machine's memory: %q, %v", got, err)
	}
}
