package replica

import (
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/eviction"
	"trinas/replica/internal/expiry"
	"trinas/replica/internal/images"
	"trinas/replica/internal/keys"
	"trinas/replica/internal/link"
	"trinas/replica/internal/membership"
	"trinas/replica/internal/status"
	"trinas/replica/internal/survive"
)

// The types of the status are defined in internal/status.
type (
	Status        = status.Status
	ClusterStatus = status.ClusterStatus
	NodeStatus    = status.NodeStatus
	LogStatus     = status.LogStatus
	VolumeStatus  = status.VolumeStatus
	ReplicaStatus = status.ReplicaStatus
	ReplicaState  = status.ReplicaState
	LostNode      = status.LostNode
	Split         = status.Split
	Twice         = status.Twice
	Margin        = status.Margin
	Blocker       = status.Blocker
	ClusterHealth = status.ClusterHealth
	Verdict       = status.Verdict
	Problem       = status.Problem
	ProblemObject = status.Object
	MutedProblem  = status.MutedProblem
	// ProblemKind describes the problems that have one Check.
	ProblemKind = status.Kind
	Health      = status.Health
	Machine     = status.Machine
	Service     = status.Service
	Wait        = status.Wait
)

// The values of Health, from best to worst.
const (
	Healthy  = status.Healthy
	Degraded = status.Degraded
	Unfit    = status.Unfit
)

// The values of Verdict, from best to worst.
const (
	OK       = status.OK
	Warning  = status.Warning
	Critical = status.Critical
)

// The values of ReplicaState.
const (
	UpToDate   = status.UpToDate
	SyncTarget = status.SyncTarget
	Outdated   = status.Outdated
	Failed     = status.Failed
	Unknown    = status.Unknown
)

// RoleWitness is the role of a replica without data.
const RoleWitness = status.RoleWitness

// WaitLimit is how long a request may take before it is reported.
const WaitLimit = status.WaitLimit

// ClockText formats a clock's offset from the time that most nodes show.
func ClockText(off time.Duration) string { return status.ClockText(off) }

// LinkStatus describes one network link to another node. Its State is "good", "unstable", "slow",
// "loses large packets", "down", "refused" or "unknown".
type LinkStatus = link.Status

// MaxFallbacks is how many addresses a node may advertise in addition to its preferred one.
const MaxFallbacks = addresses.MaxFallbacks

// The types of Node.Keys are defined in internal/keys.
type (
	Keys     = keys.Keys
	NodeKeys = keys.NodeKeys
)

// RemovedError reports that this node is no longer a member of its cluster.
type RemovedError = eviction.RemovedError

// The types of images and snapshots are defined in internal/images.
type (
	Image      = images.Image
	ImageState = images.ImageState
	Snapshot   = images.Snapshot
)

// The errors of the methods about images. internal/images describes them.
var (
	ErrNoImage        = images.ErrNoImage
	ErrImageExists    = images.ErrImageExists
	ErrImageInUse     = images.ErrImageInUse
	ErrNoSnapshot     = images.ErrNoSnapshot
	ErrSnapshotExists = images.ErrSnapshotExists
	ErrNotActive      = images.ErrNotActive
	ErrShutOut        = images.ErrShutOut
	ErrCutOff         = images.ErrCutOff
	ErrSourceBlocked  = images.ErrSourceBlocked
	ErrUnfit          = images.ErrUnfit
)

// The names and limits of automatic snapshots. internal/expiry describes them.
const (
	DefaultTrashTime = expiry.DefaultTrashTime
	PointPrefix      = expiry.PointPrefix
	WhenFullSetting  = cluster.WhenFullSetting
	KeepPoints       = expiry.KeepPoints
	LowSpacePercent  = expiry.LowSpacePercent
	HoldSpacePercent = expiry.HoldSpacePercent
)

// The types of Node.Survive are defined in internal/survive.
type (
	Survival    = survive.Survival
	Outcome     = survive.Outcome
	Fate        = survive.Fate
	ActiveImage = survive.ActiveImage
)

// The values of Fate.
const (
	Unhurt     = survive.Unhurt
	Forced     = survive.Forced
	Incomplete = survive.Incomplete
	Elsewhere  = survive.Elsewhere
	Gone       = survive.Gone
)

// JoinSettings are the choices of a member that a joining node inherits.
type JoinSettings = membership.JoinSettings

// MirrorPrefix begins the key of the setting that describes a mirror.
const MirrorPrefix = cluster.MirrorPrefix
