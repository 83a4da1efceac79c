package space

import (
	"context"
	"log/slog"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

const gib = 1 << 30

func status(id volume.ID, node string, used, free uint64) replica.VolumeStatus {
	return replica.VolumeStatus{ID: id, Primary: node, UsedBytes: used, FreeBytes: free, Replicas: []replica.ReplicaStatus{{Node: node}}}
}

func near(got, want float64) bool { return math.Abs(got-want) <= 0.1 }

func expect(t *testing.T, what string, g *control.Growth, gibPerDay, days float64) {
	t.Helper()
	if g == nil || !near(float64(g.BytesPerDay)/gib, gibPerDay) || (g.DaysUntilFull == nil) != (days < 0) || days >= 0 && !near(*g.DaysUntilFull, days) {
		t.Errorf("%s: got %+v, want %v GiB a day and %v days", what, g, gibPerDay, days)
	}
}

// Goal: the forecast appears after a day, survives a restart, and counts the neighbours on the same
// node and the quota. A single step or a nightly backup is no trend.
func TestHistory_Forecast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files, log, began := disk.NewMem(1).FS(), slog.New(slog.DiscardHandler), time.Now()
		volumes := func() []replica.VolumeStatus {
			days := time.Since(began).Hours() / 24
			step, nightly := uint64(0), uint64(0)
			if days > 7 {
				step = 500 * gib
			}
			if time.Now().Hour() < 4 {
				nightly = 100 * gib
			}
			limited := status(3, "n1", uint64(days*gib), 5*gib)
			limited.QuotaBytes, limited.DiskFreeBytes = 20*gib, 120*gib
			return []replica.VolumeStatus{status(1, "n1", uint64(3*days*gib), 120*gib), status(2, "n1", gib, 120*gib), limited,
				status(4, "n2", gib+step, gib), status(5, "n3", gib+nightly, gib), status(6, "n4", uint64((20-days)*gib), gib)}
		}
		record := func(d time.Duration) map[volume.ID]*control.Growth {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			OpenHistory(files, log).Record(ctx, volumes)
			return OpenHistory(files, log).forecast(volumes())
		}
		if g := record(20 * time.Hour); len(g) != 0 {
			t.Errorf("a forecast after 20 hours: %+v", g)
		}
		expect(t, "after a day", record(5 * time.Hour)[1], 3, 30)
		g := record(8 * day)
		expect(t, "growing", g[1], 3, 30)
		expect(t, "its neighbour", g[2], 0, 30)
		expect(t, "with a quota", g[3], 1, 5)
		expect(t, "a step", g[4], 0, -1)
		expect(t, "nightly backups", g[5], 0, -1)
		expect(t, "shrinking", g[6], -1, -1)
		if !near(g[1].OverDays, 7) {
			t.Errorf("measured over %v days", g[1].OverDays)
		}
	})
}

// Goal: a damaged file, a volume without a primary and a clock that was set back leave no wrong samples.
func TestHistory_BadInput(t *testing.T) {
	files, now := disk.NewMem(1).FS(), time.Now()
	if err := disk.ReplaceFile(files, HistoryFile, []byte(`{"1":[{"t":5,"used":"x"}]}`)); err != nil {
		t.Fatal(err)
	}
	h := OpenHistory(files, slog.New(slog.DiscardHandler))
	if _, added := h.add([]replica.VolumeStatus{{ID: 1}}, now); added {
		t.Error("a volume without a primary was sampled")
	}
	volumes := []replica.VolumeStatus{status(1, "n1", gib, gib)}
	h.add(volumes, now.Add(100*day))
	if samples, _ := h.add(volumes, now); len(samples[1]) != 1 || samples[1][0].Sec != now.Unix() {
		t.Errorf("after the clock was set back: %+v", samples)
	}
}

// Goal: only the volumes in the same pool of a node use up each other's free space.
func TestHistory_ForecastByPool(t *testing.T) {
	h, now := OpenHistory(disk.NewMem(1).FS(), slog.New(slog.DiscardHandler)), time.Now()
	var volumes []replica.VolumeStatus
	for hour := range uint64(48) {
		volumes = []replica.VolumeStatus{status(1, "n1", hour*gib, 240*gib), status(2, "n1", 9*hour*gib, 2400*gib), status(3, "n1", hour*gib, 2400*gib)}
		volumes[1].Settings, volumes[2].Settings = map[string]string{"pool": "hdd"}, map[string]string{"pool": "ssd"}
		volumes[2].Replicas[0].Pool, volumes[2].Replicas[0].PoolMove = "hdd", &replica.PoolMove{To: "ssd"}
		h.add(volumes, now.Add(time.Duration(hour)*time.Hour))
	}
	g := h.forecast(volumes)
	expect(t, "in the default pool", g[1], 24, 10)
	expect(t, "in pool hdd", g[2], 216, 10)
	expect(t, "still in pool hdd", g[3], 24, 10)
}
