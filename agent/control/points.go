package control

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// PointReader is a Protector or a Mirrorer whose points can be read and tested without a restore.
type PointReader interface {
	// FindPoint returns what Restore would start from.
	FindPoint(ctx context.Context, req RestoreRequest) (FoundPoint, error)
	// RecordTest stores the result of a guest's test, in place of the one before.
	RecordTest(ctx context.Context, test TestedGuest) error
}

// pointCreator is a Protector that takes points on request.
type pointCreator interface {
	CreatePoint(ctx context.Context, req CreatePointRequest) (CreatedPoint, error)
}

// CreatePointRequest is the body of POST /v1/points.
type CreatePointRequest struct {
	Guest  string `json:"guest"`
	Volume string `json:"volume,omitempty"` // for a guest without a configuration
}

// CreatedPoint is a point that an admin has asked for.
type CreatedPoint struct {
	Guest   string    `json:"guest"`
	ID      string    `json:"id"`
	Time    time.Time `json:"time"`
	Expires time.Time `json:"expires"` // or earlier, if one of its volumes runs short of space
	Volumes []string  `json:"volumes"`
	Disks   int       `json:"disks"`
	LeftOut []string  `json:"left_out,omitempty"` // see GuestProtection
	// UnmatchedTags has the guest's tags that are meant to exclude a disk, but name none.
	UnmatchedTags []string `json:"unmatched_tags,omitempty"`
}

// PointHolder is a Files that can hold the disks of a point.
type PointHolder interface {
	// WithPoint calls use with the paths of temporary clones of the disks. Retention spares the point
	// meanwhile.
	WithPoint(ctx context.Context, v replica.Service, point FoundPoint, use func(paths []string) error) error
}

// FoundPoint is a restore point, a guest in the trash, or a mirror's copy.
type FoundPoint struct {
	Guest  string      `json:"guest"`
	Mirror string      `json:"mirror,omitempty"`
	Volume string      `json:"volume"`
	ID     string      `json:"id"`
	Time   time.Time   `json:"time"`
	Disks  []PointDisk `json:"disks"`
	// Absent has the disks that the guest's configuration named, and that are not among Disks.
	Absent []AbsentDisk `json:"absent_disks,omitempty"`
}

// AbsentDisk is a guest's disk that a FoundPoint lacks, such as one on another storage.
type AbsentDisk struct {
	Key      string `json:"key"`                 // in the guest's configuration, such as "scsi0"
	Source   string `json:"source"`              // a volume ID, or a path on the host
	NoBackup bool   `json:"no_backup,omitempty"` // the admin has excluded it with backup=0
	Excluded bool   `json:"excluded,omitempty"`  // the admin has excluded it with a tag
}

// PointDisk is one file of a FoundPoint.
type PointDisk struct {
	Path     text.Name     `json:"path"`              // that it had at that time, and at that site
	Key      string        `json:"key,omitempty"`     // in the guest's configuration, such as "scsi0"
	Backing  bool          `json:"backing,omitempty"` // a qcow2 image lies on top of it
	File     volume.FileID `json:"file"`
	Gen      uint32        `json:"gen"`
	Snapshot string        `json:"snapshot,omitempty"` // "": the file's present content
	// Volume has the file; "": FoundPoint.Volume.
	Volume string `json:"volume,omitempty"`
	// SourceVolume had it at a mirror's source, if that is not the offered volume.
	SourceVolume string `json:"source_volume,omitempty"`
}

// The values of Test.Result.
const (
	TestPassed  = "passed"  // the guest agent has answered, or the container runs
	TestStarted = "started" // the VM runs, and has no guest agent to ask
	TestFailed  = "failed"
	// TestUntested is no verdict: something other than the restore point was in the way.
	TestUntested = "untested"
)

// Test is the result of trinas points test.
type Test struct {
	Result  string    `json:"result"`
	Time    time.Time `json:"time"`
	Point   string    `json:"point"`    // its ID
	TookSec float64   `json:"took_sec"` // from the restore to the result
	Error   string    `json:"error,omitempty"`
}

// TestedGuest is the body of POST /v1/points/tests.
type TestedGuest struct {
	Guest  string `json:"guest"`
	Mirror string `json:"mirror,omitempty"`
	Volume string `json:"volume"`
	Test
}

func (s *Server) pointReader(mirror string) (PointReader, error) {
	var service any
	var err error
	if mirror == "" {
		service, err = s.protector()
	} else {
		service, err = s.mirrorer()
	}
	reader, ok := service.(PointReader)
	if err == nil && !ok {
		err = errNoPoints
	}
	return reader, err
}

var errNoPoints = &Error{Text: "this agent cannot open restore points", Hint: "upgrade trinas on this node"}

func (s *Server) pointRoutes(mux *http.ServeMux) {
	serve(mux, postFindPoint, s.protector, func(_ Protector, r request, in RestoreRequest) (FoundPoint, error) {
		reader, err := s.pointReader(in.Mirror)
		if err != nil {
			return FoundPoint{}, err
		}
		return reader.FindPoint(r.ctx, in)
	})
	serve(mux, postPoint, s.protector, func(p Protector, r request, in CreatePointRequest) (CreatedPoint, error) {
		creator, ok := p.(pointCreator)
		if !ok {
			return CreatedPoint{}, errNoPoints
		}
		return creator.CreatePoint(r.ctx, in)
	})
	serve(mux, postTest, s.protector, func(_ Protector, r request, in TestedGuest) (none, error) {
		reader, err := s.pointReader(in.Mirror)
		if err != nil {
			return none{}, err
		}
		return none{}, reader.RecordTest(r.ctx, in)
	})
}

// holdPoint keeps a point's clones until the client sends a frame or disconnects.
func holdPoint(ctx context.Context, f Files, v replica.Service, in FoundPoint, st stream) error {
	holder, ok := f.(PointHolder)
	if !ok {
		return errNoPoints
	}
	return holder.WithPoint(ctx, v, in, func(paths []string) error {
		err := st.sendJSON(frameReply, paths)
		if err == nil {
			_, err = st.receive(nil)
		}
		return err
	})
}

// FindPoint implements the request of PointReader.FindPoint.
func (c *Client) FindPoint(ctx context.Context, req RestoreRequest) (FoundPoint, error) {
	return postFindPoint.call(ctx, c, req)
}

// CreatePoint takes a restore point of a guest, and returns once that is durable.
func (c *Client) CreatePoint(ctx context.Context, req CreatePointRequest) (CreatedPoint, error) {
	return postPoint.callAtLevel(ctx, c, wholeGuestsLevel, req)
}

// RecordTest implements the request of PointReader.RecordTest.
func (c *Client) RecordTest(ctx context.Context, test TestedGuest) error {
	return errorOf(postTest.call(ctx, c, test))
}

// VolumeOf returns the volume that has one of the point's disks.
func (p FoundPoint) VolumeOf(d PointDisk) string { return cmp.Or(d.Volume, p.Volume) }

// WithPoint calls use with the paths of clones of the point's disks, each in its disk's volume. The agent
// removes them afterwards, and also if this process dies. The context of use ends if the agent stops.
func (c *Client) WithPoint(ctx context.Context, point FoundPoint, use func(ctx context.Context, paths []string) error) error {
	if len(point.Disks) == 0 {
		return use(ctx, nil)
	}
	first, rest := point, point
	first.Volume = point.VolumeOf(point.Disks[0])
	n := 1
	for n < len(point.Disks) && point.VolumeOf(point.Disks[n]) == first.Volume {
		n++
	}
	first.Disks, rest.Disks = point.Disks[:n], point.Disks[n:]
	return c.withDisks(ctx, first, func(ctx context.Context, paths []string) error {
		return c.WithPoint(ctx, rest, func(ctx context.Context, more []string) error { return use(ctx, append(paths, more...)) })
	})
}

// withDisks is WithPoint for disks in point.Volume.
func (c *Client) withDisks(ctx context.Context, point FoundPoint, use func(ctx context.Context, paths []string) error) error {
	st, conn, err := openStream(ctx, c, postHoldPoint, point.Volume, point)
	if err != nil {
		return err
	}
	defer conn.Close()
	var paths []string
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	err = st.receiveReply(&paths)
	stop()
	if err == nil && len(paths) != len(point.Disks) {
		err = unexpectedFrame(frame{kind: frameReply})
	}
	if err != nil {
		return streamError(ctx, err)
	}
	held, release := context.WithCancelCause(ctx)
	released := make(chan struct{})
	go func() {
		defer close(released)
		_, err := st.receive(nil)
		release(streamError(ctx, err))
	}()
	if err = use(held, paths); held.Err() != nil {
		err = context.Cause(held)
	}
	_ = st.send(frame{kind: frameEnd}) // the agent closes the connection when it has removed the clones
	<-released
	return err
}
