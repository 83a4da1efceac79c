package control

import (
	"encoding/json"

	"trinas/agent/image"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/volume"
)

// This file declares every request of the API once, for the server and the client: its method, its path,
// and the types of its body and its answer. A comment lists its query parameters.

// The agent and its cluster.
const (
	getStatus       route[none, Status]                        = "GET /v1/status"
	postInit        route[initRequest, Created]                = "POST /v1/init"
	postJoin        route[joinRequest, joinAnswer]             = "POST /v1/join"
	postToken       route[none, Invitation]                    = "POST /v1/token"
	getProbe        route[none, replica.Probe]                 = "GET /v1/probe"
	getEvents       route[none, Events]                        = "GET /v1/events" // ?since=TIME
	getLoad         route[none, Load]                          = "GET /v1/load"   // ?history=DURATION
	getTop          route[none, Top]                           = "GET /v1/top"    // ?history=DURATION&images=1
	getReport       route[none, []ReportPart]                  = "GET /v1/report"
	postWeb         route[none, WebLogin]                      = "POST /v1/web"
	getKeys         route[none, replica.Keys]                  = "GET /v1/keys"
	postRenewKeys   route[none, none]                          = "POST /v1/keys/renew"
	postRebuildNode route[none, Setup]                         = "POST /v1/rebuild" // ?accept_loss=VOLUME&accept_loss=...
	postMute        route[muteRequest, []replica.MutedProblem] = "POST /v1/mutes/{name}"
	deleteMute      route[none, none]                          = "DELETE /v1/mutes/{name}"
	postSurvive     route[SurvivalRequest, replica.Survival]   = "POST /v1/survive"
)

// Nodes.
const (
	getOKToStop   route[none, OKToStop]                   = "GET /v1/ok-to-stop" // ?node=
	postDowngrade route[none, replica.Downgrade]          = "POST /v1/prepare-downgrade/{name}"
	deleteNode    route[none, none]                       = "DELETE /v1/nodes/{name}"
	postReplace   route[none, Invitation]                 = "POST /v1/nodes/{name}/replace"
	postAddress   route[addressRequest, none]             = "POST /v1/nodes/{name}/address"
	postAsk       route[json.RawMessage, json.RawMessage] = "POST /v1/nodes/{name}/ask/{topic}"
)

// This node's pools.
const (
	postPool        route[PoolDir, Pool] = "POST /v1/pools/{name}"
	deletePool      route[none, none]    = "DELETE /v1/pools/{name}"
	postMovePool    route[PoolDir, Pool] = "POST /v1/pools/{name}/move"
	postRebuildPool route[PoolDir, Pool] = "POST /v1/pools/{name}/rebuild"
)

// Volumes.
const (
	getVolumes   route[none, []replica.VolumeStatus]        = "GET /v1/volumes"
	postVolume   route[volumeRequest, replica.VolumeStatus] = "POST /v1/volumes"
	deleteVolume route[none, none]                          = "DELETE /v1/volumes/{name}" // ?force=1
	postPrimary  route[primaryRequest, none]                = "POST /v1/volumes/{name}/primary"
	postMove     route[moveRequest, none]                   = "POST /v1/volumes/{name}/move"
	postReplicas route[replicasRequest, none]               = "POST /v1/volumes/{name}/replicas"
	postVerify   route[replica.VerifyRequest, none]         = "POST /v1/volumes/{name}/verify"
	postRetry    route[none, none]                          = "POST /v1/volumes/{name}/retry"
	postRebuild  route[RebuildRequest, none]                = "POST /v1/volumes/{name}/rebuild"
	postClient   route[clientRequest, volume.Rule]          = "POST /v1/volumes/{name}/clients"
	deleteClient route[none, none]                          = "DELETE /v1/volumes/{name}/clients/{client...}"
	postQuota    route[quotaRequest, none]                  = "POST /v1/volumes/{name}/quota"
	postSetting  route[settingValue, settingValue]          = "POST /v1/volumes/{name}/settings/{key}"
	getSpace     route[none, Space]                         = "GET /v1/space" // ?volume=&images=1
)

// Images, as the storage plugin uses them.
const (
	getService     route[none, Service]              = "GET /v1/volumes/{name}/service" // ?wait_sec=
	postProvide    route[provideRequest, Service]    = "POST /v1/volumes/{name}/provide"
	getImages      route[none, []Image]              = "GET /v1/volumes/{name}/images" // ?vmid=&folder=
	getFile        route[none, image.Image]          = "GET /v1/volumes/{name}/file"   // ?path=
	getMap         route[none, fileMap]              = "GET /v1/volumes/{name}/map"    // ?path=&offset=
	postActivate   route[imageRequest, Activation]   = "POST /v1/volumes/{name}/activate"
	postDeactivate route[imageRequest, Deactivation] = "POST /v1/volumes/{name}/deactivate"
	getDisk        route[none, Disk]                 = "GET /v1/volumes/{name}/disk" // ?path=
	postReopen     route[reopenRequest, Reopened]    = "POST /v1/volumes/{name}/disk/reopen"
	getUsers       route[none, image.Use]            = "GET /v1/volumes/{name}/users"          // ?path=
	deleteUser     route[none, none]                 = "DELETE /v1/volumes/{name}/users/{pid}" // ?path=
)

// Snapshots.
const (
	getSnapshots     route[none, []replica.Snapshot] = "GET /v1/volumes/{name}/snapshots" // ?path=&held=1
	postSnapshot     route[snapshotRequest, none]    = "POST /v1/volumes/{name}/snapshots"
	deleteSnapshots  route[none, none]               = "DELETE /v1/volumes/{name}/snapshots"            // ?path=
	deleteSnapshot   route[none, none]               = "DELETE /v1/volumes/{name}/snapshots/{snapshot}" // ?path=&path=...
	postOpenSnapshot route[openRequest, Opened]      = "POST /v1/volumes/{name}/snapshots/{snapshot}/open"
	getChanges       route[none, volume.Changes]     = "GET /v1/volumes/{name}/changes" // ?path=&from=&to=&offset=
	postRollback     route[snapshotRequest, none]    = "POST /v1/volumes/{name}/rollback"
	postClone        route[cloneRequest, none]       = "POST /v1/volumes/{name}/clone"
)

// Files. The last three are streams (frame.go).
const (
	getStorages   route[none, []pve.Layout]         = "GET /v1/storages"
	getFiles      route[none, []image.Entry]        = "GET /v1/volumes/{name}/files" // ?path=&recursive=1&all=1
	postResize    route[ResizeRequest, Resized]     = "POST /v1/volumes/{name}/resize"
	postRemove    route[RemoveRequest, RemovedFile] = "POST /v1/volumes/{name}/remove"
	getPartial    route[none, Partial]              = "GET /v1/volumes/{name}/partial"    // ?path=
	deletePartial route[none, Partial]              = "DELETE /v1/volumes/{name}/partial" // ?path=
	postImport    route[ImportRequest, stream]      = "POST /v1/volumes/{name}/import"
	postExport    route[ExportRequest, stream]      = "POST /v1/volumes/{name}/export"
	postScratch   route[scratchRequest, stream]     = "POST /v1/volumes/{name}/scratch"
)

// The trash and restore points.
const (
	getProtection   route[none, Protection]                 = "GET /v1/protection" // ?volume=&guest=&points=1
	postProtect     route[ProtectRequest, none]             = "POST /v1/volumes/{name}/protect"
	deletePoints    route[none, Deleted]                    = "DELETE /v1/points" // ?volume=&guest=&point=
	postPoint       route[CreatePointRequest, CreatedPoint] = "POST /v1/points"
	postFindPoint   route[RestoreRequest, FoundPoint]       = "POST /v1/points/find"
	postTest        route[TestedGuest, none]                = "POST /v1/points/tests"
	postHoldPoint   route[FoundPoint, stream]               = "POST /v1/volumes/{name}/hold"
	postRestore     route[RestoreRequest, Restored]         = "POST /v1/restore"
	getTrash        route[none, []TrashedDisk]              = "GET /v1/trash" // ?volume=
	postTrash       route[trashRequest, none]               = "POST /v1/volumes/{name}/trash"
	deleteTrash     route[none, Deleted]                    = "DELETE /v1/volumes/{name}/trash" // ?guest=
	postRestoreDisk route[RestoreDiskRequest, RestoredDisk] = "POST /v1/volumes/{name}/trash/restore"
)

// Mirrors.
const (
	getMirrors       route[none, Mirrors]             = "GET /v1/mirrors"
	postOffer        route[OfferRequest, Offered]     = "POST /v1/offers"
	deleteOffer      route[none, none]                = "DELETE /v1/offers/{name}"
	postMirror       route[AddMirrorRequest, Mirror]  = "POST /v1/mirrors"
	postMirrorChange route[MirrorChange, Mirror]      = "POST /v1/mirrors/{name}"
	deleteMirror     route[none, Deleted]             = "DELETE /v1/mirrors/{name}"     // ?guest=
	getCopies        route[none, Protection]          = "GET /v1/mirrors/{name}/copies" // ?guest=
	postVerifyMirror route[MirrorJob, MirrorJobState] = "POST /v1/mirrors/{name}/verify"
	postHandOver     route[MirrorJob, MirrorJobState] = "POST /v1/mirrors/{name}/handover"
	postUndoTakeover route[undoRequest, []string]     = "POST /v1/mirrors/{name}/undo-takeover"
)
