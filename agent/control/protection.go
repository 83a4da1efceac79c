package control

import (
	"context"
	"net/url"
	"time"

	"trinas/agent/pve"
	"trinas/replica/text"
)

// Protector serves the requests about the trash and restore points. A guest is named by its number.
type Protector interface {
	// Protection describes one volume or all, and one guest or all. points lists the points too.
	Protection(ctx context.Context, volume, guest string, points bool) (Protection, error)
	// Protect changes the schedule of a volume, or of one of its guests.
	Protect(ctx context.Context, volume string, req ProtectRequest) error
	// DeletePoints deletes one of a guest's points, or all of them if point is "".
	DeletePoints(ctx context.Context, volume, guest, point string) (Deleted, error)
	// Trash lists the trash of one volume or of all, the oldest first.
	Trash(ctx context.Context, volume string) ([]TrashedDisk, error)
	// EmptyTrash deletes the trash of one guest or of all.
	EmptyTrash(ctx context.Context, volume, guest string) (Deleted, error)
	// RestoreDisk copies a disk out of the trash.
	RestoreDisk(ctx context.Context, volume string, req RestoreDiskRequest) (RestoredDisk, error)
	// Restore restores a guest's disks, and returns the configuration that belongs to them.
	Restore(ctx context.Context, req RestoreRequest) (Restored, error)
	// BeforeRemoval saves the configuration of the guest that owns an image. It cannot fail.
	BeforeRemoval(ctx context.Context, volume, path string)
}

// ProtectingAgent is an Agent that has a Protector.
type ProtectingAgent interface {
	// Protector returns the same errors as Agent.Cluster.
	Protector() (Protector, error)
}

// Protection is the reply to GET /v1/protection?volume=&guest=&points=1.
type Protection struct {
	Volumes []VolumeProtection `json:"volumes"`
}

// VolumeProtection describes the restore points of a volume's guests.
type VolumeProtection struct {
	Volume   string            `json:"volume"`
	TrashSec int64             `json:"trash_sec"` // 0: the trash is off
	Schedule *Schedule         `json:"schedule,omitempty"`
	WhenFull string            `json:"when_full"` // "delete" or "pause"
	Guests   []GuestProtection `json:"guests"`
	Error    string            `json:"error,omitempty"` // why the guests are unknown
	// Former has the destroyed guests that have points, and whose numbers another entry of Guests has.
	Former []GuestProtection `json:"former,omitempty"`
	// UnusedExceptions has the numbers of exceptions whose guests do not exist.
	UnusedExceptions []string `json:"unused_exceptions,omitempty"`
	// WithoutTrash has the storages whose option content-dirs puts their disks where the trash does not take them.
	WithoutTrash []string `json:"without_trash,omitempty"`
}

// Schedule says when points are taken, and which are kept.
type Schedule struct {
	EverySec int64  `json:"every_sec"`
	Keep     string `json:"keep"` // such as "hourly=24,daily=7"
}

// GuestProtection describes the restore points of one guest. A guest with a schedule is listed in the volume
// that has that schedule, with its points in all volumes. A request for one volume lists all guests there.
type GuestProtection struct {
	Guest     string    `json:"guest"`
	Name      string    `json:"name,omitempty"`
	Removed   bool      `json:"removed,omitempty"`   // it was destroyed
	RemovedAt time.Time `json:"removed_at,omitzero"` // if that is known
	Moved     bool      `json:"moved,omitempty"`     // it exists, and has no disks in the volume any more
	Lock      string    `json:"lock,omitempty"`      // Proxmox's, if it keeps points from being taken
	Schedule  *Schedule `json:"schedule,omitempty"`  // absent if it gets no points
	// Unprotected says why it gets no points in spite of its schedule.
	Unprotected string    `json:"unprotected,omitempty"`
	NewestPoint time.Time `json:"newest_point,omitzero"`
	PointCount  int       `json:"point_count"`
	Overdue     bool      `json:"overdue,omitempty"`
	// Surge is the time of a point of the last day before which the guest rewrote unusually much.
	Surge    time.Time `json:"surge,omitzero"`
	Points   []Point   `json:"points,omitempty"` // the oldest first
	LastTest Test      `json:"last_test,omitzero"`
	// Volumes has those of its protected disks if they are several, that of its system disk first.
	Volumes []string `json:"volumes,omitempty"`
	// LeftOut has the keys of the disks that the admin has excluded from its points.
	LeftOut []string `json:"left_out,omitempty"`
	// NewestManualPoint is separate, because NewestPoint counts only scheduled points.
	NewestManualPoint time.Time `json:"newest_manual_point,omitzero"`
}

// Point is the state of all of a guest's disks at one moment.
type Point struct {
	ID           string    `json:"id"` // also the name of its snapshots
	Time         time.Time `json:"time"`
	Undo         bool      `json:"undo,omitempty"` // a restore has taken it of what it replaced
	Disks        int       `json:"disks"`
	DataBytes    uint64    `json:"data_bytes"`
	WrittenBytes uint64    `json:"written_bytes"` // since the previous point or snapshot

	Manual  bool      `json:"manual,omitempty"` // an admin has asked for it
	Expires time.Time `json:"expires,omitzero"` // of an undo point or a manual one
	// Volumes names those that have its disks, separated by commas. A slice would keep programs from comparing points.
	Volumes string `json:"volumes,omitempty"`
}

// ProtectRequest is the body of POST /v1/volumes/NAME/protect. It sets one of Keep, Off and Inherit,
// or only WhenFull.
type ProtectRequest struct {
	Guest    string `json:"guest,omitempty"` // "": all guests that have no schedule of their own
	Keep     string `json:"keep,omitempty"`
	EverySec int64  `json:"every_sec,omitempty"` // 0: the shortest period in Keep
	Off      bool   `json:"off,omitempty"`
	Inherit  bool   `json:"inherit,omitempty"` // Guest follows the volume's schedule again
	WhenFull string `json:"when_full,omitempty"`
}

// TrashedDisk is a disk in the trash.
type TrashedDisk struct {
	Volume    string    `json:"volume"`
	ID        string    `json:"id"` // also the name of its snapshot
	Guest     string    `json:"guest,omitempty"`
	Name      string    `json:"name,omitempty"` // of the guest, if its configuration was saved
	Path      text.Name `json:"path"`
	Removed   time.Time `json:"removed"`
	Expires   time.Time `json:"expires"` // or earlier, if the volume runs short of space
	SizeBytes uint64    `json:"size_bytes"`
	DataBytes uint64    `json:"data_bytes"`
	// Attached means that the last saved configuration with the disk had it attached.
	Attached bool `json:"attached,omitempty"`
}

// Deleted counts what a request has deleted.
type Deleted struct {
	Disks  int `json:"disks"`
	Points int `json:"points"`
}

// RestoreDiskRequest is the body of POST /v1/volumes/NAME/trash/restore.
type RestoreDiskRequest struct {
	Disk text.Name `json:"disk"`         // an ID, or a path for the newest disk that had it
	To   text.Name `json:"to,omitempty"` // "": its former path
}

// RestoreRequest is the body of POST /v1/restore. Without From and At, it selects the guest's newest
// point, or its trash if the guest has lost something with that since.
type RestoreRequest struct {
	Guest  string    `json:"guest"`
	Volume string    `json:"volume,omitempty"` // "": any
	From   string    `json:"from,omitempty"`   // the ID of a point or of a disk in the trash
	At     time.Time `json:"at,omitzero"`      // the newest point that is not later
	Trash  bool      `json:"trash,omitempty"`  // the newest trash, even if there is a newer point
	As     string    `json:"as,omitempty"`     // another number, for a copy beside the original
	DryRun bool      `json:"dry_run,omitempty"`
	// Replace allows replacing another guest that has got the number since.
	Replace bool `json:"replace,omitempty"`

	// Mirror names the mirror whose copies are the source. It needs As or Takeover, and level 10.
	Mirror   string `json:"mirror,omitempty"`
	Takeover bool   `json:"takeover,omitempty"` // the guest is to run here instead of at the mirror's source
	// Bridges maps the source's network bridges to those of this site.
	Bridges map[string]string `json:"bridges,omitempty"`
	// Privileged allows a privileged container, whose root is root on the host.
	Privileged bool `json:"privileged,omitempty"`
	// Stopped asserts that a guest which returns is not running here, even if its disks are active.
	Stopped bool `json:"stopped,omitempty"`
	// Idle means that Proxmox reports the guest as stopped. An active disk then blocks the restore only if it is open.
	Idle bool `json:"idle,omitempty"`
	// Partial allows a restore with Restored.Missing.
	Partial bool `json:"partial,omitempty"`
	// SharedDisks also rolls back the disks that belong to another number, or that another guest has. Agents up to
	// release 0.6.0 always do that, and refuse this field.
	SharedDisks bool `json:"shared_disks,omitempty"`
	// Disk is the path of the only disk to restore, for a number that is no guest in Proxmox. It excludes Mirror.
	// Agents up to release 0.6.0 refuse this field.
	Disk text.Name `json:"disk,omitempty"`
}

// Restored is what a restore has done, or would do.
type Restored struct {
	Guest  string         `json:"guest"` // the number that it has afterwards
	Volume string         `json:"volume"`
	From   string         `json:"from"`
	Time   time.Time      `json:"time"`
	Disks  []RestoredDisk `json:"disks"`
	// Undo is the point with the state before the restore. There is none if nothing was replaced.
	Undo  string   `json:"undo,omitempty"`
	Notes []string `json:"notes,omitempty"`
	// Config is for the caller to write. It is absent if none was saved.
	Config *pve.GuestConfig `json:"config,omitempty"`
	// Missing names the disks that the guest had, that the admin has not excluded, and that it lacks now.
	Missing []string `json:"missing,omitempty"`

	// ReplacesOther means that another guest had the number, and is replaced.
	ReplacesOther bool `json:"replaces_other,omitempty"`
	// SharedDisks repeats that field of the request, because the undo needs it too.
	SharedDisks bool `json:"shared_disks,omitempty"`
	// Disk repeats that field of the request, for the same reason.
	Disk text.Name `json:"disk,omitempty"`
	// NoStart means that the guest must not be started before an admin has followed the Notes.
	NoStart bool `json:"no_start,omitempty"`
	// LastRunning is the time of the newest copy, up to the restored one, in which a mirror's guest was running.
	LastRunning time.Time `json:"last_running,omitzero"`
}

// RestoredDisk is one disk of a restore.
type RestoredDisk struct {
	Path text.Name `json:"path"`
	// Action is "create", "replace", "roll back", or "keep" for a disk that was never removed.
	Action string `json:"action"`
	Volume string `json:"volume,omitempty"`
}

type trashRequest struct {
	KeepSec int64 `json:"keep_sec"` // 0: off
}

// Protection implements the request of Protector.Protection.
func (c *Client) Protection(ctx context.Context, volume, guest string, points bool) (Protection, error) {
	return getProtection.ask(ctx, c, withFlag(url.Values{"volume": {volume}, "guest": {guest}}, "points", points))
}

// Protect implements the request of Protector.Protect.
func (c *Client) Protect(ctx context.Context, volume string, req ProtectRequest) error {
	return errorOf(postProtect.call(ctx, c, req, volume))
}

// DeletePoints implements the request of Protector.DeletePoints.
func (c *Client) DeletePoints(ctx context.Context, volume, guest, point string) (Deleted, error) {
	return deletePoints.ask(ctx, c, url.Values{"volume": {volume}, "guest": {guest}, "point": {point}})
}

// SetTrash sets how long a volume keeps removed disks; 0 turns its trash off.
func (c *Client) SetTrash(ctx context.Context, volume string, keep time.Duration) error {
	return errorOf(postTrash.call(ctx, c, trashRequest{int64((keep + time.Second - 1) / time.Second)}, volume))
}

// Trash implements the request of Protector.Trash.
func (c *Client) Trash(ctx context.Context, volume string) ([]TrashedDisk, error) {
	return getTrash.ask(ctx, c, url.Values{"volume": {volume}})
}

// EmptyTrash implements the request of Protector.EmptyTrash.
func (c *Client) EmptyTrash(ctx context.Context, volume, guest string) (Deleted, error) {
	return deleteTrash.ask(ctx, c, url.Values{"guest": {guest}}, volume)
}

// RestoreDisk implements the request of Protector.RestoreDisk.
func (c *Client) RestoreDisk(ctx context.Context, volume string, req RestoreDiskRequest) (RestoredDisk, error) {
	return postRestoreDisk.call(ctx, c, req, volume)
}

// Restore implements the request of Protector.Restore.
func (c *Client) Restore(ctx context.Context, req RestoreRequest) (Restored, error) {
	return postRestore.call(ctx, c, req)
}
