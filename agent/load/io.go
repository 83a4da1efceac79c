package load

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"
)

// WaitAfter is the age from which an unanswered request counts as waiting.
const WaitAfter = time.Second

// IO is the I/O of an image, or the sum over several. Latencies are means, so that they can be
// combined across images and nodes. A latency is 0 without completed requests.
type IO struct {
	ReadsPerSec      float64 `json:"reads_per_sec"`
	WritesPerSec     float64 `json:"writes_per_sec"`
	ReadBytesPerSec  float64 `json:"read_bytes_per_sec"`
	WriteBytesPerSec float64 `json:"write_bytes_per_sec"`
	ReadMs           float64 `json:"read_ms"`
	WriteMs          float64 `json:"write_ms"`
	WaitingRequests  int     `json:"waiting_requests"` // unanswered for WaitAfter or longer
	OldestWaitSec    float64 `json:"oldest_wait_sec"`  // the age of the oldest of them
}

// Add adds other to io.
func (io *IO) Add(other IO) {
	io.ReadMs = weighted(io.ReadMs, io.ReadsPerSec, other.ReadMs, other.ReadsPerSec)
	io.WriteMs = weighted(io.WriteMs, io.WritesPerSec, other.WriteMs, other.WritesPerSec)
	io.ReadsPerSec = round(io.ReadsPerSec + other.ReadsPerSec)
	io.WritesPerSec = round(io.WritesPerSec + other.WritesPerSec)
	io.ReadBytesPerSec = round(io.ReadBytesPerSec + other.ReadBytesPerSec)
	io.WriteBytesPerSec = round(io.WriteBytesPerSec + other.WriteBytesPerSec)
	io.WaitingRequests += other.WaitingRequests
	io.OldestWaitSec = max(io.OldestWaitSec, other.OldestWaitSec)
}

// IOPS is the rate of reads and writes together.
func (io IO) IOPS() float64 { return io.ReadsPerSec + io.WritesPerSec }

// BytesPerSec is the throughput of reads and writes together.
func (io IO) BytesPerSec() float64 { return io.ReadBytesPerSec + io.WriteBytesPerSec }

// LatencyMs is the mean latency of reads and writes together.
func (io IO) LatencyMs() float64 {
	return weighted(io.ReadMs, io.ReadsPerSec, io.WriteMs, io.WritesPerSec)
}

// weighted is the weighted mean of a and b, or 0 without any weight.
func weighted(a, aWeight, b, bWeight float64) float64 {
	if aWeight+bWeight == 0 {
		return 0
	}
	return (a*aWeight + b*bWeight) / (aWeight + bWeight)
}

// IO returns the image's I/O. Agents up to release 0.2.0 report no mean latency, so the median
// stands in for it.
func (i *Image) IO() IO {
	return IO{
		ReadsPerSec: i.Reads.PerSec, WritesPerSec: i.Writes.PerSec,
		ReadBytesPerSec: i.ReadBytesPerSec, WriteBytesPerSec: i.WriteBytesPerSec,
		ReadMs: cmp.Or(i.Reads.MeanMs, i.Reads.P50Ms), WriteMs: cmp.Or(i.Writes.MeanMs, i.Writes.P50Ms),
		WaitingRequests: i.WaitingRequests, OldestWaitSec: i.OldestWaitSec,
	}
}

// VMID is the guest that owns the image by Proxmox's layout (images/VMID/NAME), or 0 for none.
func (i *Image) VMID() int { return vmidOf(string(i.Path)) }

// Sum returns the I/O of images together.
func Sum(images []Image) (sum IO) {
	for i := range images {
		sum.Add(images[i].IO())
	}
	return sum
}

// Images returns all images in the report.
func (r *Report) Images() []Image {
	out := slices.Clone(r.Files)
	for _, g := range r.Guests {
		out = append(out, g.Images...)
	}
	return out
}

// TotalIO is the I/O through the node's gateway. For an agent up to release 0.2.0, it covers only
// the images in the report.
func (r *Report) TotalIO() IO {
	if r.IO != nil {
		return *r.IO
	}
	return Sum(r.Images())
}

// sortImages puts the images that have waited longest first, and then the busiest.
func sortImages(images []Image) {
	slices.SortFunc(images, func(a, b Image) int {
		return cmp.Or(cmp.Compare(b.OldestWaitSec, a.OldestWaitSec), cmp.Compare(b.bytesPerSec(), a.bytesPerSec()),
			cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Path, b.Path))
	})
}

// OtherFiles is the path of the Image that stands for all files that are not listed separately. Its
// Volume is "".
const OtherFiles = "other files"

// maxImageBytes bounds the JSON of a node's images. It holds about 2,000 of them. Nodes do not
// forward a report of more than 1 MiB, and the guests take up to 150 KiB of that.
const maxImageBytes = 768 << 10

// Limit bounds the images of a node. Waiting and busy images have priority, and the rest are summed
// up as OtherFiles. It reorders its argument.
func Limit(images []Image) []Image {
	sortImages(images)
	out := make([]Image, 0, len(images))
	var rest []Image
	size := 0
	for _, image := range images {
		encoded, _ := json.Marshal(image) // no field can fail to be encoded
		if size += len(encoded); size > maxImageBytes || image.Volume == "" {
			rest = append(rest, image)
		} else {
			out = append(out, image)
		}
	}
	if len(rest) == 0 {
		return out
	}
	// Quantiles cannot be combined, so those of the sum are the highest of its parts.
	sum := Sum(rest)
	other := Image{Path: OtherFiles, ReadBytesPerSec: sum.ReadBytesPerSec, WriteBytesPerSec: sum.WriteBytesPerSec,
		Reads: Latency{PerSec: sum.ReadsPerSec, MeanMs: sum.ReadMs}, Writes: Latency{PerSec: sum.WritesPerSec, MeanMs: sum.WriteMs},
		WaitingRequests: sum.WaitingRequests, OldestWaitSec: sum.OldestWaitSec}
	for _, i := range rest {
		other.Reads.P50Ms, other.Reads.P99Ms = max(other.Reads.P50Ms, i.Reads.P50Ms), max(other.Reads.P99Ms, i.Reads.P99Ms)
		other.Writes.P50Ms, other.Writes.P99Ms = max(other.Writes.P50Ms, i.Writes.P50Ms), max(other.Writes.P99Ms, i.Writes.P99Ms)
	}
	return append(out, other)
}

// IOHistory is the last hour of an IO. It is safe for concurrent use.
type IOHistory struct{ ring *History }

// NewIOHistory returns a history for one sample every interval.
func NewIOHistory(interval time.Duration) IOHistory { return IOHistory{NewHistory(interval)} }

// Add appends a sample, unless it is older than the last one.
func (h IOHistory) Add(at time.Time, io IO) {
	latency := func(ms, perSec float64) float32 {
		if perSec == 0 {
			return unknown
		}
		return float32(ms)
	}
	h.ring.add(point{at: at.Unix(), values: [columns]float32{
		float32(io.ReadsPerSec), float32(io.WritesPerSec), float32(io.ReadBytesPerSec), float32(io.WriteBytesPerSec),
		latency(io.ReadMs, io.ReadsPerSec), latency(io.WriteMs, io.WritesPerSec), float32(io.WaitingRequests),
	}})
}

// Since returns the samples at from and later. The columns are named after the JSON fields of IO.
func (h IOHistory) Since(from time.Time) Series {
	return h.ring.since(from, []string{"reads_per_sec", "writes_per_sec", "read_bytes_per_sec", "write_bytes_per_sec",
		"read_ms", "write_ms", "waiting_requests"})
}
