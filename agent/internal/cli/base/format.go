package base

import (
	"fmt"
	"math"
	"time"

	"trinas/agent/check"
	"trinas/agent/control"
	"trinas/agent/internal/term"
	"trinas/agent/load"
	"trinas/replica/text"
)

// FindingsText is a line for each finding: how bad, what, and what to do.
func FindingsText(found []check.Finding) string {
	w := term.NewTable()
	for _, f := range found {
		text := f.Text
		if f.Do != "" {
			text += "; " + f.Do
		}
		w.Printf("%s\t%s\t%s\n", f.Level, f.Check, text)
	}
	return w.String()
}

// TimeText is how commands print a moment.
func TimeText(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05") }

func PercentText(v float64) string { return fmt.Sprintf("%.1f%%", v) }

func AmountText(a load.Amount) string {
	return fmt.Sprintf("%.0f%% of %s", a.Percent(), text.Bytes(a.TotalBytes))
}

func RateText(bytesPerSec float64) string { return text.Bytes(uint64(bytesPerSec)) + "/s" }

func MillisecondsText(ms float64) string {
	if ms < 10 {
		return fmt.Sprintf("%.2f ms", ms)
	}
	return fmt.Sprintf("%.0f ms", ms)
}

func StorageText(s control.Storage) string {
	return fmt.Sprintf("Data:     %s, %s free of %s\nDisk:     %s (%s), mounted at %s\n",
		s.DataDir, text.Bytes(s.FreeBytes), text.Bytes(s.TotalBytes), s.Device, s.FileSystem, s.Mount)
}

func OrNone(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// SinceText puts a time that may not be known behind words; it is never too late.
func SinceText(words string, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return words + TimeText(t)
}

// IOPSText rounds up, so that any I/O shows.
func IOPSText(perSec float64) string { return fmt.Sprintf("%.0f", math.Ceil(perSec)) }

func Percent(done, total uint64) float64 { return 100 * float64(done) / float64(max(total, 1)) }
