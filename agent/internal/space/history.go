package space

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// HistoryFile is the file in the data directory that holds the samples, as JSON. Losing it only
// delays the forecast.
const HistoryFile = "growth.json"

const (
	day = 24 * time.Hour

	lookEvery   = time.Minute
	sampleEvery = time.Hour
	keepFor     = 7 * day // a whole week, because backups often follow a weekly cycle
	// The samples must cover a daily cycle, or a nightly backup would look like a trend.
	minSpan    = day - sampleEvery
	minSamples = 12
)

// sample is the used space of a volume at one time.
type sample struct {
	Sec       int64  `json:"t"` // since 1970
	UsedBytes uint64 `json:"used"`
}

// History has a week of each volume's used space. Every node keeps its own.
type History struct {
	files disk.FS
	log   *slog.Logger

	mu      sync.Mutex
	samples map[volume.ID][]sample // oldest first; replaced, never changed
}

// OpenHistory loads the history from a data directory. Without a readable file it starts empty.
func OpenHistory(files disk.FS, log *slog.Logger) *History {
	h := &History{files: files, log: log}
	if raw, err := disk.ReadFile(files, HistoryFile); err == nil && json.Unmarshal(raw, &h.samples) != nil {
		h.samples = nil
	}
	return h
}

// Record samples the volumes until ctx ends. volumes must not block.
func (h *History) Record(ctx context.Context, volumes func() []replica.VolumeStatus) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			if samples, added := h.add(volumes(), now); added {
				h.save(samples)
			}
		case <-ctx.Done():
			return
		}
	}
}

// add samples the volumes that are due. It forgets deleted volumes, old samples, and those that lie
// in the future because the clock was set back.
func (h *History) add(volumes []replica.VolumeStatus, now time.Time) (samples map[volume.ID][]sample, added bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	samples = map[volume.ID][]sample{}
	for _, v := range volumes {
		kept := slices.DeleteFunc(slices.Clone(h.samples[v.ID]), func(s sample) bool {
			return s.Sec > now.Unix() || s.Sec < now.Add(-keepFor).Unix()
		})
		if v.FreeKnown() && (len(kept) == 0 || kept[len(kept)-1].Sec <= now.Add(-sampleEvery).Unix()) {
			kept, added = append(kept, sample{now.Unix(), v.UsedBytes}), true
		}
		samples[v.ID] = kept
	}
	h.samples = samples
	return samples, added
}

func (h *History) save(samples map[volume.ID][]sample) {
	raw, err := json.Marshal(samples)
	if err == nil {
		err = disk.ReplaceFile(h.files, HistoryFile, raw)
	}
	if err != nil { // a full or failing disk is reported elsewhere
		h.log.Debug("cannot save the volumes' growth", "err", err)
	}
}

// place is a pool of one node. The replicas in it share its free space.
type place struct{ node, pool string }

func placesOf(v replica.VolumeStatus) (places []place) {
	for _, r := range v.Replicas {
		if pool := v.PoolOf(r); pool != "" {
			places = append(places, place{r.Node, pool})
		}
	}
	return places
}

// forecast returns the growth of the volumes that have enough samples.
func (h *History) forecast(volumes []replica.VolumeStatus) map[volume.ID]*control.Growth {
	h.mu.Lock()
	samples := h.samples
	h.mu.Unlock()
	growth := map[volume.ID]*control.Growth{}
	byPool := map[place]int64{} // the growth of all volumes in a pool, in bytes per day
	for _, v := range volumes {
		if g := trend(samples[v.ID]); g != nil {
			growth[v.ID] = g
			for _, p := range placesOf(v) {
				byPool[p] += g.BytesPerDay
			}
		}
	}
	for _, v := range volumes {
		g := growth[v.ID]
		if g == nil || !v.FreeKnown() {
			continue
		}
		var days []float64
		for _, p := range placesOf(v) {
			if byPool[p] > 0 {
				days = append(days, float64(diskFree(v))/float64(byPool[p]))
			}
		}
		if v.QuotaBytes > 0 && g.BytesPerDay > 0 {
			days = append(days, float64(v.FreeBytes)/float64(g.BytesPerDay))
		}
		if len(days) > 0 {
			g.DaysUntilFull = new(slices.Min(days))
		}
	}
	return growth
}

// trend returns the median of the slopes between all pairs of samples (the Theil-Sen estimator), or
// nil if there are too few. Unlike a least-squares fit, it ignores a single step, such as a guest
// that was moved here.
func trend(samples []sample) *control.Growth {
	if len(samples) < minSamples {
		return nil
	}
	span := float64(samples[len(samples)-1].Sec - samples[0].Sec)
	if span < minSpan.Seconds() {
		return nil
	}
	var slopes []float64
	for i, a := range samples {
		for _, b := range samples[i+1:] {
			if b.Sec > a.Sec {
				slopes = append(slopes, (float64(b.UsedBytes)-float64(a.UsedBytes))*day.Seconds()/float64(b.Sec-a.Sec))
			}
		}
	}
	slices.Sort(slopes)
	return &control.Growth{BytesPerDay: int64(slopes[(len(slopes)-1)/2]), OverDays: span / day.Seconds()}
}
