package control

import (
	"context"
	"net/url"
	"strconv"
	"time"
)

// Mirrorer serves the requests about mirrors. A mirror pulls copies of guests from another cluster,
// its source. An offer is the source's end of that pair.
type Mirrorer interface {
	// Mirrors describes this cluster's mirrors and offers.
	Mirrors(ctx context.Context) (Mirrors, error)
	// OfferMirror allows one other cluster to mirror a volume.
	OfferMirror(ctx context.Context, req OfferRequest) (Offered, error)
	// RevokeOffer ends an offer, which is named by its name or its ID.
	RevokeOffer(ctx context.Context, name string) error
	// AddMirror pairs this cluster with an offer.
	AddMirror(ctx context.Context, req AddMirrorRequest) (Mirror, error)
	// ChangeMirror changes a mirror's settings.
	ChangeMirror(ctx context.Context, name string, req MirrorChange) (Mirror, error)
	// RemoveMirror deletes a mirror with all its copies, or only the copies of one guest.
	RemoveMirror(ctx context.Context, name, guest string) (Deleted, error)
	// Copies lists the copies of a guest, the oldest first.
	Copies(ctx context.Context, name, guest string) (Protection, error)
	// VerifyMirror compares the newest copies with the source.
	VerifyMirror(ctx context.Context, name string, job MirrorJob) (MirrorJobState, error)
	// HandOver has the source block its stopped guests, and pulls their last changes.
	HandOver(ctx context.Context, name string, job MirrorJob) (MirrorJobState, error)
	// UndoTakeover forgets, in this cluster, the takeover of some guests or of all. It returns those.
	UndoTakeover(ctx context.Context, name string, guests []string) ([]string, error)
	// RestoreCopy is Protector.Restore for a request that names a mirror.
	RestoreCopy(ctx context.Context, req RestoreRequest) (Restored, error)
	// CheckActivation refuses an image whose guest another site has taken over.
	CheckActivation(ctx context.Context, volume, path string) error
}

// MirroringAgent is an Agent that has a Mirrorer.
type MirroringAgent interface {
	// Mirrorer returns the same errors as Agent.Cluster.
	Mirrorer() (Mirrorer, error)
}

// Mirrors is the reply to GET /v1/mirrors.
type Mirrors struct {
	Mirrors []Mirror `json:"mirrors"`
	Offers  []Offer  `json:"offers"`
	// Unmirrored has this cluster's guests that no other site copies. It is empty without an offer.
	Unmirrored []UnmirroredGuest `json:"unmirrored,omitempty"`
}

// UnmirroredGuest is a guest of which no other site reports copies.
type UnmirroredGuest struct {
	Guest  string `json:"guest"`
	Name   string `json:"name,omitempty"`
	Volume string `json:"volume"`
	Reason string `json:"reason"`
}

// Mirror describes the copies that this cluster pulls from another one.
type Mirror struct {
	Name               string   `json:"name"`
	ID                 string   `json:"id"`
	Volume             string   `json:"volume"`
	Addresses          []string `json:"addresses"`
	EverySec           int64    `json:"every_sec"`
	RateBytesPerSecond uint64   `json:"rate_bytes_per_second"` // 0: no limit
	Keep               string   `json:"keep"`
	Paused             bool     `json:"paused,omitempty"`
	// Bridges maps the source's network bridges to those of this site.
	Bridges map[string]string `json:"bridges,omitempty"`

	LastContact time.Time       `json:"last_contact,omitzero"`
	Error       string          `json:"error,omitempty"` // why the source does not answer, or the guests are unknown
	Guests      []MirroredGuest `json:"guests"`
	// Former has the guests with copies whose numbers other guests have got since.
	Former []GuestProtection `json:"former,omitempty"`
	// ClockAheadSec is how far the source's clock is ahead of this site's, if that is more than minutes.
	ClockAheadSec int64 `json:"clock_ahead_sec,omitempty"`

	// These count since the volume's primary took its role.
	ReceivedBytes uint64 `json:"received_bytes"` // on the network
	DataBytes     uint64 `json:"data_bytes"`     // the same before compression, with the ranges' headers
}

// Offer describes the copies that another cluster may pull from this one.
type Offer struct {
	Name   string   `json:"name,omitempty"` // of the other cluster, once it has paired
	ID     string   `json:"id"`
	Volume string   `json:"volume"`
	Only   []string `json:"only,omitempty"` // the guests that were named; otherwise all
	Back   bool     `json:"back,omitempty"` // it covers the guests that were taken over, and those in Only
	// TokenExpires is set until the other cluster has paired.
	TokenExpires time.Time `json:"token_expires,omitzero"`

	// The rest is what the other cluster has last reported.
	EverySec    int64           `json:"every_sec,omitempty"`
	LastContact time.Time       `json:"last_contact,omitzero"`
	Error       string          `json:"error,omitempty"`
	Guests      []MirroredGuest `json:"guests"`
}

// The values of MirroredGuest.State.
const (
	GuestCurrent     = "current"
	GuestWaiting     = "waiting" // for its first copy
	GuestCopying     = "copying"
	GuestOverdue     = "overdue"
	GuestPaused      = "paused"
	GuestRemoved     = "removed" // the source no longer offers it
	GuestTakenOver   = "taken over"
	GuestUnprotected = "unprotected" // it exists, and cannot be copied; Error says why
)

// MirroredGuest describes the copies of one guest.
type MirroredGuest struct {
	Guest string `json:"guest"`
	Name  string `json:"name,omitempty"`
	State string `json:"state"`
	// AsOf is when the newest copy was last known to equal the guest. It is zero without copies, and if
	// it is unknown because a clock was ahead.
	AsOf      time.Time `json:"as_of,omitzero"`
	Copies    int       `json:"copies"`
	DataBytes uint64    `json:"data_bytes,omitempty"` // of the newest copy
	Percent   int       `json:"percent,omitempty"`    // of the transfer in progress
	Error     string    `json:"error,omitempty"`      // of the last attempt
	// Untold means that the source has not heard of the takeover yet.
	Untold   bool      `json:"untold,omitempty"`
	Verified time.Time `json:"verified,omitzero"`
	// Differs means that a verification has failed, and that no copy has been corrected since.
	Differs bool `json:"differs,omitempty"`
	// RemovedAt is when the mirror noticed that the source has removed it.
	RemovedAt time.Time `json:"removed_at,omitzero"`
	// LeftOut names the disks that the source's admin has excluded, such as "scsi1, scsi2".
	LeftOut string `json:"left_out,omitempty"`
	// Unstartable says why it would not start at the mirror's site.
	Unstartable string `json:"unstartable,omitempty"`
	// LastTest is known at the mirror's site only.
	LastTest Test `json:"last_test,omitzero"`
	// BadBlocks is nil if the source could read all of the newest copy.
	BadBlocks *BadBlocks `json:"bad_blocks,omitempty"`
	// Reused means that the copies are those of a removed guest, whose name was FormerName. The guest that
	// has got its number has none. It is known at the mirror's site only.
	Reused     bool   `json:"reused,omitempty"`
	FormerName string `json:"former_name,omitempty"`
}

// GuestNamed describes a guest by its name, which may be empty, for use in a sentence.
func GuestNamed(name string) string {
	if name == "" {
		return "a guest without a name"
	}
	return "the guest " + strconv.Quote(name)
}

// OfferRequest is the body of POST /v1/offers.
type OfferRequest struct {
	Volume    string   `json:"volume"`
	Guests    []string `json:"guests,omitempty"`
	Back      string   `json:"back,omitempty"`      // the mirror whose source is to get its guests back
	Addresses []string `json:"addresses,omitempty"` // at which the other cluster reaches this one; none: those of the nodes
}

// Offered is what the other cluster needs to pair.
type Offered struct {
	ID        string    `json:"id"`
	Addresses []string  `json:"addresses"`
	Token     string    `json:"token"`
	Expires   time.Time `json:"expires"`
}

// MirrorChange is the body of POST /v1/mirrors/NAME. It changes the settings that it has.
type MirrorChange struct {
	Addresses          []string `json:"addresses,omitempty"`
	EverySec           *int64   `json:"every_sec,omitempty"`
	RateBytesPerSecond *uint64  `json:"rate_bytes_per_second,omitempty"`
	Keep               *string  `json:"keep,omitempty"`
	Paused             *bool    `json:"paused,omitempty"`
	// Bridges adds to Mirror.Bridges. Mapping a bridge to itself removes its entry.
	Bridges map[string]string `json:"bridges,omitempty"`
}

// AddMirrorRequest is the body of POST /v1/mirrors.
type AddMirrorRequest struct {
	MirrorChange
	Token  string `json:"token"`
	Name   string `json:"name,omitempty"`   // "": that of the source's cluster
	Volume string `json:"volume,omitempty"` // "": the one named as at the source, the only one, or a new one
	// Seed starts each first copy from the file that has the disk's path in the volume now, unless
	// that is active or belongs to another guest.
	Seed bool `json:"seed,omitempty"`
}

// MirrorJob is the body of POST /v1/mirrors/NAME/verify and /handover. The caller repeats it with the
// Since of the reply, which identifies the job, until no guest is pending.
type MirrorJob struct {
	Guests []string  `json:"guests,omitempty"` // none: all
	Since  time.Time `json:"since,omitzero"`
	NoPull bool      `json:"no_pull,omitempty"` // a handover only blocks the guests
}

// MirrorJobState is the reply to a MirrorJob.
type MirrorJobState struct {
	Since time.Time `json:"since"`
	// Unreachable says why a handover's source does not answer. Nothing was done then.
	Unreachable string           `json:"unreachable,omitempty"`
	Guests      []MirrorJobGuest `json:"guests"`
}

// MirrorJobGuest is one guest of a MirrorJob.
type MirrorJobGuest struct {
	Guest          string `json:"guest"`
	Pending        bool   `json:"pending,omitempty"`
	Error          string `json:"error,omitempty"`
	DifferingBytes uint64 `json:"differing_bytes,omitempty"` // found by a verification
}

type undoRequest struct {
	Guests []string `json:"guests,omitempty"`
}

// Mirrors implements the request of Mirrorer.Mirrors.
func (c *Client) Mirrors(ctx context.Context) (Mirrors, error) {
	return getMirrors.ask(ctx, c, nil)
}

// OfferMirror implements the request of Mirrorer.OfferMirror.
func (c *Client) OfferMirror(ctx context.Context, req OfferRequest) (Offered, error) {
	return postOffer.call(ctx, c, req)
}

// RevokeOffer implements the request of Mirrorer.RevokeOffer.
func (c *Client) RevokeOffer(ctx context.Context, name string) error {
	return errorOf(deleteOffer.ask(ctx, c, nil, name))
}

// AddMirror implements the request of Mirrorer.AddMirror.
func (c *Client) AddMirror(ctx context.Context, req AddMirrorRequest) (Mirror, error) {
	return postMirror.call(ctx, c, req)
}

// ChangeMirror implements the request of Mirrorer.ChangeMirror.
func (c *Client) ChangeMirror(ctx context.Context, name string, req MirrorChange) (Mirror, error) {
	return postMirrorChange.call(ctx, c, req, name)
}

// RemoveMirror implements the request of Mirrorer.RemoveMirror.
func (c *Client) RemoveMirror(ctx context.Context, name, guest string) (Deleted, error) {
	return deleteMirror.ask(ctx, c, url.Values{"guest": {guest}}, name)
}

// Copies implements the request of Mirrorer.Copies.
func (c *Client) Copies(ctx context.Context, name, guest string) (Protection, error) {
	return getCopies.ask(ctx, c, url.Values{"guest": {guest}}, name)
}

// VerifyMirror implements the request of Mirrorer.VerifyMirror.
func (c *Client) VerifyMirror(ctx context.Context, name string, job MirrorJob) (MirrorJobState, error) {
	return postVerifyMirror.call(ctx, c, job, name)
}

// HandOver implements the request of Mirrorer.HandOver.
func (c *Client) HandOver(ctx context.Context, name string, job MirrorJob) (MirrorJobState, error) {
	return postHandOver.call(ctx, c, job, name)
}

// UndoTakeover implements the request of Mirrorer.UndoTakeover.
func (c *Client) UndoTakeover(ctx context.Context, name string, guests []string) ([]string, error) {
	return postUndoTakeover.call(ctx, c, undoRequest{guests}, name)
}
