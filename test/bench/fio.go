package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"
)

// job is one guest's load, as fio runs it. It uses no block twice before it has used all.
type job struct {
	mode  string // fio's --rw
	size  int    // bytes of a request
	depth int
}

// guestRun is a job on an image.
type guestRun struct {
	job
	image      []string // from system.create
	imageBytes int64
	once       bool // end after one pass over the image
}

// jobResult is what fio reports about one job.
type jobResult struct {
	requests int64
	took     time.Duration
	p99      time.Duration
	longest  time.Duration
	mean     time.Duration
}

func (r jobResult) perSecond() float64 { return float64(r.requests) / r.took.Seconds() }

// fio runs jobs at the same time, until limit is over or the first of them ends.
func (s *system) fio(ctx context.Context, limit time.Duration, runs ...guestRun) ([]jobResult, error) {
	args := []string{"fio", "--output-format=json", "--exitall", "--lat_percentiles=1", fmt.Sprintf("--runtime=%dms", limit.Milliseconds())}
	for i, r := range runs {
		args = append(append(args, fmt.Sprint("--name=guest", i)), r.image...)
		args = append(args, "--rw="+r.mode, fmt.Sprint("--bs=", r.size), fmt.Sprint("--iodepth=", r.depth),
			fmt.Sprint("--size=", r.imageBytes), fmt.Sprint("--randseed=", rand.Uint32()))
		if !r.once {
			args = append(args, "--time_based")
		}
	}
	out, err := s.output(ctx, args...)
	if err != nil {
		return nil, err
	}
	results, err := parseFio(out, len(runs))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.name, err)
	}
	return results, nil
}

// parseFio reads fio's report on that many jobs, each of which either reads, writes or discards.
func parseFio(out []byte, jobs int) ([]jobResult, error) {
	type direction struct {
		Requests int64 `json:"total_ios"`
		Millis   int64 `json:"runtime"`
		Latency  struct {
			Mean       float64
			Max        time.Duration
			Percentile map[string]time.Duration
		} `json:"lat_ns"`
	}
	var report struct {
		Jobs []struct {
			Error             int
			Read, Write, Trim direction
		}
	}
	start := max(bytes.IndexByte(out, '{'), 0) // the engines print a greeting
	if err := json.NewDecoder(bytes.NewReader(out[start:])).Decode(&report); err != nil {
		return nil, fmt.Errorf("read fio's report: %w", err)
	}
	var results []jobResult
	for _, j := range report.Jobs {
		for _, d := range []direction{j.Read, j.Write, j.Trim} {
			if j.Error == 0 && d.Requests > 0 && d.Millis > 0 {
				results = append(results, jobResult{d.Requests, time.Duration(d.Millis) * time.Millisecond, d.Latency.Percentile["99.000000"], d.Latency.Max, time.Duration(d.Latency.Mean)})
			}
		}
	}
	if len(results) != jobs {
		return nil, fmt.Errorf("only %d of fio's %d jobs did their work: %.200s", len(results), jobs, out)
	}
	return results, nil
}
