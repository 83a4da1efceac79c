package config

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/text"
)

// Warning describes a value that is valid, but probably not what the admin meant.
type Warning struct {
	Key  string
	Text string // the value and its effect; it begins with Key
	Next string // what to do
}

// The bounds of plausible values. Keys whose whole valid range is plausible have none.
const (
	slowestRate     = MiB
	fastestRate     = 10 * GiB // from here on, the number is probably a link's speed in bits
	leastMetadata   = 4 * KiB
	fewestNFS       = 16
	shortestReplace = Duration(10 * time.Minute) // servers take minutes to reboot
	shortestVerify  = Duration(6 * time.Hour)
	shortestSave    = Duration(5 * time.Second)
	shortestElect   = Duration(300 * time.Millisecond)
	longestElect    = Duration(15 * time.Second) // a failover can take twice this, and guests wait 30 s
	longestHang     = Duration(5 * time.Minute)
)

// Warnings lists the implausible values. Only to be called after Validate.
func (c *Config) Warnings() []Warning {
	return slices.Concat(
		rateWarnings("resync.rate", c.Resync.Rate, "a resync"),
		rateWarnings("resync.fallback_rate", c.Resync.FallbackRate, "a resync over a fallback link"),
		rateWarnings("verify.rate", c.Verify.Rate, "a verification"),
		c.sizeWarnings(), c.durationWarnings(), c.networkWarnings())
}

func rateWarnings(key string, rate Size, work string) []Warning {
	is := fmt.Sprintf("%s is %s per second", key, bytesText(rate))
	switch {
	case rate >= fastestRate:
		return []Warning{{key, is + ", which limits nothing",
			`rates are in bytes, not bits: 10 Gbit/s is "1.1G", and "0" means no limit`}}
	case rate <= 0 || rate >= slowestRate:
		return nil
	}
	next := `set at least "1M", or "0" for no limit`
	if rate < 10*KiB && rate%KiB != 0 {
		next = fmt.Sprintf(`for %d MiB per second, write "%[1]dM"`, rate)
	}
	days := float64(100*GiB) / float64(rate) / (24 * time.Hour).Seconds()
	return []Warning{{key, fmt.Sprintf("%s, so %s takes %.1f days for 100 GiB", is, work, days), next}}
}

func bytesText(s Size) string {
	if s < KiB {
		return fmt.Sprintf("%d bytes", s)
	}
	return text.Bytes(uint64(s))
}

func (c *Config) sizeWarnings() (all []Warning) {
	warn := func(key string, value Size, effect, next string) {
		all = append(all, Warning{key, fmt.Sprintf("%s is %s, %s", key, bytesText(value), effect), next})
	}
	if above := c.Checkpoint.IncrementalAbove; above > 0 && above < leastMetadata {
		warn("checkpoint.incremental_above", above, "which even a small volume exceeds",
			fmt.Sprintf("add a unit, as in the default %q", Default().Checkpoint.IncrementalAbove))
	}
	if used := Size(c.Memory.EntryShare(c.Log.Cache)); c.Log.Cache > max(used, Default().Log.Cache) && used > 0 {
		warn("log.cache", c.Log.Cache, "but at most an eighth of memory.limit is used: "+bytesText(used),
			"lower it, or raise memory.limit")
	}
	machine, err := machineMemory()
	if err != nil {
		return all // nothing to compare with
	}
	exceeds := "more than this machine's memory of " + bytesText(machine)
	if c.Memory.Limit > machine {
		warn("memory.limit", c.Memory.Limit, exceeds, `lower it, or set it to "auto"`)
	}
	if c.Memory.Tables > machine {
		warn("memory.tables", c.Memory.Tables, exceeds, `lower it, or set it to "auto"`)
	}
	return all
}

func (c *Config) durationWarnings() (all []Warning) {
	for _, k := range []struct {
		key         string
		value       Duration
		least, most Duration // 0: no bound
		effect      string
	}{
		{"log.stuck_after", c.Log.StuckAfter, 0, longestHang, "guests wait that long for a disk that hangs"},
		{"checkpoint.interval", c.Checkpoint.Interval, shortestSave, 0, "the disk is busy with checkpoints"},
		{"placement.replace_after", c.Placement.ReplaceAfter, shortestReplace, 0, "a reboot can start a rebuild of all the node's replicas"},
		{"verify.interval", c.Verify.Interval, shortestVerify, 0, "all data is read many times a day"},
		{"raft.election", c.Raft.Election, shortestElect, 0, "a busy primary is taken for a failed one"},
		{"raft.election", c.Raft.Election, 0, longestElect, "guests can time out before a failed primary is replaced"},
	} {
		is := fmt.Sprintf("%s is %s, so %s", k.key, k.value.short(), k.effect)
		if k.value > 0 && k.value < k.least {
			all = append(all, Warning{k.key, is, fmt.Sprintf("set at least %q", k.least.short())})
		} else if k.most > 0 && k.value > k.most {
			all = append(all, Warning{k.key, is, fmt.Sprintf("set at most %q", k.most.short())})
		}
	}
	return all
}

func (c *Config) networkWarnings() (all []Warning) {
	if n := c.NFS.MaxConnections; n > 0 && n < fewestNFS {
		all = append(all, Warning{"nfs.max_connections", fmt.Sprintf("nfs.max_connections is %d, so mounts may be refused", n),
			fmt.Sprintf("set at least %d", fewestNFS)})
	}
	for _, k := range [][2]string{
		{"peer.listen", c.Peer.Listen}, {"nfs.listen", c.NFS.Listen.String()},
		{"metrics.listen", c.Metrics.Listen}, {"web.listen", c.Web.Listen}, {"mirror.listen", c.Mirror.Listen},
	} {
		if strings.HasSuffix(k[1], ":0") {
			all = append(all, Warning{k[0], fmt.Sprintf("%s is %s, so the port changes at every start", k[0], k[1]), "name a port"})
		}
	}
	return all
}
