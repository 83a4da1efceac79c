package check

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"trinas/agent/config"
	"trinas/agent/internal/filesystem"
	"trinas/agent/internal/sizing"
	"trinas/replica"
	"trinas/replica/text"
)

const (
	// largeData is the amount of data from which a short log is a warning. With less, the resync
	// that replaces the log is short too.
	largeData = 1 << 40
	// longestResync is the longest plausible time for copying all of a node's data.
	longestResync = 3 * 24 * time.Hour
	// tablesWarningPercent is the share of memory.tables from which it is time to act.
	tablesWarningPercent = 80
)

const thenRestart = " in trinas.toml, and restart the agent"

// checkLimits prints the limits in effect, and names those that are too small for the node's data.
func checkLimits(_ context.Context, s Subject, h Host) []Finding {
	m, ok := h.measure(s)
	if !ok {
		return nil // checkFileSystem reports the remote file system
	}
	s.Limits = s.limitsOn(m)
	out := []Finding{judgeLog(s, m), judgeTables(s, m)}
	if m.GroupMemory > 0 {
		out = append(out, judgeGroupMemory(s, m))
	}
	return withoutImplausible(append(append(out, judgeResync(s)), judgeVerifyRates(s)...), s.Config)
}

// measure describes the machine. It fails if the data directory or the log is on a remote file
// system, which could hang.
func (h Host) measure(s Subject) (m sizing.Machine, ok bool) {
	for _, dir := range []string{s.Config.DataDir, filepath.Join(s.Config.DataDir, replica.LogDir)} {
		if mount, ok := h.mountOf(dir); ok && filesystem.Remote(mount.Type) {
			return m, false
		}
	}
	address := cmp.Or(s.Address, s.Config.Peer.Advertise, s.Config.Peer.Listen)
	return sizing.Host{Root: h.Root}.Measure(s.Config.DataDir, replica.LogDir, address, s.AgentPID, dataAddresses(s.Peers)...), true
}

func dataAddresses(members []replica.Member) (addresses []string) {
	for _, m := range members {
		if !m.Witness {
			addresses = append(addresses, m.Address)
		}
	}
	return addresses
}

// limitsOn returns the limits of the running agent, or else those that it would start with.
func (s Subject) limitsOn(m sizing.Machine) config.Limits {
	return cmp.Or(s.Limits, m.Limits(s.Config))
}

func sizeText[T ~int64](n T) string { return text.Bytes(uint64(n)) }

// setting describes the value of a key, and whether it was derived.
func setting(key, value string, configured config.Size) string {
	if configured == config.Auto {
		return fmt.Sprintf("%s is %s (auto)", key, value)
	}
	return fmt.Sprintf("%s is %s", key, value)
}

func rateText(bytesPerSecond int64) string {
	if bytesPerSecond == 0 {
		return "unlimited"
	}
	return sizeText(bytesPerSecond) + "/s"
}

// timeText formats a long time, given in seconds because it may exceed a time.Duration.
func timeText(seconds float64) string {
	if hours := seconds / 3600; hours < 48 {
		return fmt.Sprintf("%.1f hours", hours)
	}
	return fmt.Sprintf("%.1f days", seconds/3600/24)
}

func judgeLog(s Subject, m sizing.Machine) Finding {
	limit, auto := config.Size(s.Limits.LogBytes), m.LogLimit(s.Config.Log.Segment)
	f := limitsCheck.ok("%s", setting("log.limit", sizeText(limit), s.Config.Log.Limit))
	switch total := config.Size(m.Log.TotalBytes); {
	case total > 0 && total < limit:
		f.Level = Warning
		f.Text += fmt.Sprintf(", but the file system of %s has only %s, so the log can fill it",
			filepath.Join(s.Config.DataDir, replica.LogDir), sizeText(total))
		f.Do = `enlarge that file system, or set log.limit = "auto"` + thenRestart
	case s.Config.Log.Limit != config.Auto && limit < sizing.RebootLog && auto >= sizing.RebootLog:
		f.Text += fmt.Sprintf(`, so another node may need a resync after a reboot under load ("auto" would be %s)`, sizeText(auto))
		if s.DataBytes >= largeData {
			f.Level, f.Do = Warning, `set log.limit = "auto"`+thenRestart
		}
	}
	return f
}

func judgeTables(s Subject, m sizing.Machine) Finding {
	limit, configured := s.Limits.TableBytes, cmp.Or(s.Config.Memory.Tables, config.Auto)
	if limit == 0 {
		return limitsCheck.ok("%s", setting("memory.tables", "unlimited", configured))
	}
	f := limitsCheck.ok("%s", setting("memory.tables", sizeText(limit), configured))
	if s.TableBytes > 0 {
		f.Text += ", and the tables of this node's replicas take " + sizeText(s.TableBytes)
	}
	switch {
	case s.TableBytes > limit:
		f.Level, f.Text = Error, f.Text+": new snapshots and clones are refused"
	case s.TableBytes*100 >= limit*tablesWarningPercent:
		f.Level, f.Text = Warning, f.Text+": at the limit, new snapshots and clones will be refused"
	default:
		return f
	}
	f.Do = "delete snapshots or files; or, if the machine has memory to spare, raise memory.tables" + thenRestart
	if configured == config.Auto && m.GroupMemory > 0 && m.GroupMemory < m.Memory {
		f.Do = "memory.tables follows the limit of the agent's control group: " + liftGroupLimit
	}
	return f
}

const liftGroupLimit = "remove MemoryHigh= and MemoryMax= with systemctl edit trinas.service " +
	"(systemctl cat trinas.service shows where they are set), and restart the agent"

// judgeGroupMemory compares the limit of the agent's control group with what the agent needs during
// a resync. The collector and the runtime add about a fifth to the tables and the index.
func judgeGroupMemory(s Subject, m sizing.Machine) Finding {
	need := int64(s.Config.Memory.Limit) + (s.TableBytes+s.Limits.LogIndexBytes)*6/5
	f := limitsCheck.ok("the agent's control group limits it to %s, page cache included, and it needs up to %s",
		sizeText(m.GroupMemory), sizeText(need))
	if int64(m.GroupMemory) < need {
		f.Level, f.Text, f.Do = Warning, f.Text+": the kernel may throttle or kill it", liftGroupLimit
	}
	return f
}

func judgeResync(s Subject) Finding {
	rate := s.Limits.ResyncBytesPerSecond
	f := limitsCheck.ok("%s", setting("resync.rate", rateText(rate), s.Config.Resync.Rate))
	if rate == 0 || s.Config.Resync.Rate == config.Auto {
		return f
	}
	if seconds := float64(s.DataBytes) / float64(rate); seconds > longestResync.Seconds() {
		f.Level, f.Do = Warning, `raise resync.rate, or set it to "auto"`+thenRestart
		f.Text += fmt.Sprintf(", so rebuilding this node's %s would take %s, with reduced redundancy",
			text.Bytes(s.DataBytes), timeText(seconds))
	}
	return f
}

// judgeVerifyRates judges the rate in each pool, because each is verified on its own.
func judgeVerifyRates(s Subject) []Finding {
	var named []Finding
	for _, name := range slices.Sorted(maps.Keys(s.PoolBytes)) {
		pool := s
		pool.DataBytes = s.PoolBytes[name]
		s.DataBytes -= pool.DataBytes
		named = append(named, inPool(name, judgeVerify(pool))...)
	}
	return append([]Finding{judgeVerify(s)}, named...)
}

func judgeVerify(s Subject) Finding {
	v, interval := s.Config.Verify, time.Duration(s.Config.Verify.Interval)
	rate := sizing.BaseVerifyRate(v)
	if v.Rate == config.Auto {
		rate = max(rate, replica.VerifyRateFor(s.DataBytes, interval))
	}
	f := limitsCheck.ok("%s", setting("verify.rate", rateText(rate), v.Rate))
	if rate == 0 || interval == 0 {
		return f
	}
	if seconds := float64(s.DataBytes) / float64(rate); seconds > interval.Seconds() {
		f.Level, f.Do = Warning, `set verify.rate = "auto", or raise verify.interval,`+thenRestart
		f.Text += fmt.Sprintf(", so verifying this node's %s takes %s, but verify.interval is %s",
			text.Bytes(s.DataBytes), timeText(seconds), timeText(interval.Seconds()))
	}
	return f
}
