package mirror

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/protect"
	"trinas/agent/pve"
	"trinas/replica/volume"
)

// The protocol is HTTP over TLS. The mirror posts JSON to these routes, and the source never calls
// it. Fields may be added. Anything else needs new routes, and a source answers an unknown one with 404.
const (
	routeHello    = "/v1/hello"    // nothing -> hello
	routeRekey    = "/v1/rekey"    // rekeyRequest -> nothing
	routeReport   = "/v1/report"   // report -> reportReply
	routeGuests   = "/v1/guests"   // nothing -> []offeredGuest
	routePoint    = "/v1/point"    // pointRequest -> manifest
	routeData     = "/v1/data"     // dataRequest -> frames (frame.go)
	routeSums     = "/v1/sums"     // sumsRequest -> window
	routeRelease  = "/v1/release"  // releaseRequest -> the IDs of the guest's remaining holds
	routeExisting = "/v1/existing" // identities of guests that are no longer offered -> the numbers of those that exist
	routeHandOver = "/v1/handover" // guests' numbers -> nothing
)

// Bounds of what either side accepts.
const (
	maxMessageBytes = 1 << 20
	maxGuests       = 2048
	maxConfigBytes  = 512 << 10 // with the firewall rules
	maxPathBytes    = 512
	// maxHolds of a guest are its last copy, the one in transfer, and one that is being verified.
	maxHolds = 3
)

var (
	errPointGone    = errors.New("the source no longer holds the point")
	errTooManyHolds = errors.New("the source holds too many points of it")
	errUnknownRoute = errors.New("the source does not know the request")
	errUnavailable  = errors.New("the source is unavailable")
	errRefused      = errors.New("at the source") // followed by its reason
)

type refusal struct {
	Error string `json:"error"`
}

type hello struct {
	Pair    string `json:"pair"`
	Cluster string `json:"cluster"`
	Volume  string `json:"volume"`
	// BadBlocks means that the source can send bad blocks as such. Releases up to 0.4.0 cannot.
	BadBlocks bool `json:"bad_blocks,omitempty"`
}

var pairID = regexp.MustCompile(`^[0-9a-f]{8}$`)

type rekeyRequest struct {
	Secret  secret `json:"secret"`
	Cluster string `json:"cluster"`
}

// report tells the source about the copies, and about takeovers.
type report struct {
	EverySec int64           `json:"every_sec"`
	Guests   []reportedGuest `json:"guests"`
	Taken    []string        `json:"taken,omitempty"`
	// After is the Time of the previous reply. A report can be in flight for long, and this proves that
	// it has all takeovers until then.
	After time.Time `json:"after,omitzero"`
}

type reportedGuest struct {
	Guest  string `json:"guest"`
	Name   string `json:"name,omitempty"`
	State  string `json:"state"`
	AgeSec int64  `json:"age_sec"` // of the newest copy, so that the clocks need not agree
	// AgeUnknown comes with the greatest AgeSec, which an older source shows instead.
	AgeUnknown bool   `json:"age_unknown,omitempty"`
	Copies     int    `json:"copies"`
	Error      string `json:"error,omitempty"`
	LeftOut    string `json:"left_out,omitempty"`
	// BadBytes is the size of the bad blocks in the newest copy.
	BadBytes uint64 `json:"bad_bytes,omitempty"`
}

type reportReply struct {
	Time  time.Time `json:"time"`
	KeyID string    `json:"key"`
	Renew bool      `json:"renew,omitempty"` // the source wants a new key
	Told  bool      `json:"told"`            // it has blocked the guests in Taken
}

type offeredGuest struct {
	Guest       string `json:"guest"`
	Name        string `json:"name,omitempty"`
	Template    bool   `json:"template,omitempty"`
	Away        bool   `json:"away,omitempty"`        // it is blocked, because the mirror takes it over
	Unprotected string `json:"unprotected,omitempty"` // why it cannot be copied
	LeftOut     string `json:"left_out,omitempty"`    // see control.MirroredGuest
}

type pointRequest struct {
	Point string `json:"point"`
	// Have lists points that the mirror has, which may serve as bases.
	Have []string `json:"have,omitempty"`
	// Digest is that of the point Have[0]. If the guest has not changed since, no point is taken.
	Digest string `json:"digest,omitempty"`
	Final  bool   `json:"final,omitempty"` // it belongs to a handover
	// Volumes means that the mirror takes disks from several volumes. Releases up to 0.5.0 do not.
	Volumes bool `json:"volumes,omitempty"`
}

// manifest describes a point. The mirror stores it with the copy, so its fields are a format.
type manifest struct {
	Unchanged bool             `json:"unchanged,omitempty"` // then there is nothing else
	Digest    string           `json:"digest"`
	Running   bool             `json:"running,omitempty"`
	Config    *pve.GuestConfig `json:"config,omitempty"`
	Disks     []manifestDisk   `json:"disks"`
}

type manifestDisk struct {
	Path      string   `json:"path"`
	Source    string   `json:"source,omitempty"` // its volume ID in Config
	SizeBytes uint64   `json:"size_bytes"`
	Base      *diskRef `json:"base,omitempty"` // the closest disk among the points that the mirror has
	// Volume has the disk at the source; "": the offered one. Otherwise Path begins with it and a slash.
	Volume string `json:"volume,omitempty"`
	// File is the disk's ID at the source. Release 0.3.0, backing files and other volumes have none.
	File volume.FileID `json:"file,omitempty"`
	// Bad is set by the mirror: the blocks that the copy lacks, because the source could not read them.
	Bad badRanges `json:"bad,omitempty"`
}

func (m manifest) identity() protect.Identity {
	var files []volume.FileID
	for _, d := range m.Disks {
		if d.File != 0 {
			files = append(files, d.File)
		}
	}
	return protect.IdentityOf(m.Config, files)
}

// diskRef names a disk of a point, in both clusters.
type diskRef struct {
	Point string `json:"point"`
	Path  string `json:"path"`
}

// diskPath allows no vmdk, because such a file can name any file of the host as its content.
var diskPath = regexp.MustCompile(`^(\w[\w.+-]*/)*\w[\w.+-]{0,199}\.(raw|qcow2|img)$`)

// check refuses a manifest that a mirror does not accept. The source applies it too.
func (m manifest) check() error {
	if len(m.Disks) == 0 || len(m.Disks) > volume.MaxTogether {
		return fmt.Errorf("it has %d disks, and 1 to %d are possible", len(m.Disks), volume.MaxTogether)
	}
	if c := m.Config; c != nil && (len(c.Text)+len(c.Firewall) > maxConfigBytes || c.Kind != "vm" && c.Kind != "ct") {
		return errors.New("its configuration is too large, or of an unknown type: shorten its description or its firewall rules")
	}
	for i, d := range m.Disks {
		switch {
		case len(d.Path) > maxPathBytes || !diskPath.MatchString(d.Path):
			return fmt.Errorf("its disk %.100q is not a raw or qcow2 image with a plain name: convert or rename it", d.Path)
		case d.Volume != "" && (!validName.MatchString(d.Volume) || !strings.HasPrefix(d.Path, d.Volume+"/") || d.File != 0):
			return fmt.Errorf("the volume of its disk %s is invalid", d.Path)
		case slices.ContainsFunc(m.Disks[:i], func(other manifestDisk) bool {
			return other.Path == d.Path || other.Volume == d.Volume && path.Base(other.Path) == path.Base(d.Path)
		}):
			return fmt.Errorf("two of its disks are named %s: rename one", path.Base(d.Path))
		case d.SizeBytes > volume.MaxFileBytes || len(d.Source) > maxPathBytes || len(m.Digest) > maxPathBytes:
			return fmt.Errorf("the description of its disk %s is out of range", d.Path)
		case d.Base != nil && (!pointID.MatchString(d.Base.Point) || len(d.Base.Path) > maxPathBytes):
			return fmt.Errorf("the base of its disk %s is invalid", d.Path)
		}
	}
	return nil
}

// checkGuests refuses a list that is too long, or that has anything but guests' numbers.
func checkGuests[T any](list []T, number func(T) string) error {
	if len(list) > maxGuests {
		return fmt.Errorf("a mirror has at most %d guests, not %d: offer fewer with --guest", maxGuests, len(list))
	}
	for _, g := range list {
		if err := protect.CheckGuest(number(g), false); err != nil {
			return err
		}
	}
	return nil
}

func checkNumbers(guests []string) error {
	return checkGuests(guests, func(g string) string { return g })
}

// dataRequest asks for the changes of a disk since Base, or for all its data, from Offset on. With
// Extents it asks for those instead.
type dataRequest struct {
	Disk    diskRef  `json:"disk"`
	Base    *diskRef `json:"base,omitempty"`
	Offset  uint64   `json:"offset"`
	Seconds int      `json:"seconds"`           // after which the source ends the stream, at a frame
	Extents []uint64 `json:"extents,omitempty"` // their offsets, ascending, within one window
	// BadBlocks means that the mirror takes ranges of bad blocks. Otherwise a bad block ends the stream.
	BadBlocks bool `json:"bad_blocks,omitempty"`
}

type sumsRequest struct {
	Disk   diskRef `json:"disk"`
	Offset uint64  `json:"offset"`
	// BadBlocks means that the mirror reads window.Bad. Otherwise a bad block is an error.
	BadBlocks bool `json:"bad_blocks,omitempty"`
}

type releaseRequest struct {
	Guest  string   `json:"guest"`
	Points []string `json:"points,omitempty"`
}
