package control

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"trinas/agent/image"
	"trinas/agent/load"
	"trinas/replica"
	"trinas/replica/volume"
)

// fakeNode is an agent with or without a cluster, which notes what it was asked.
type fakeNode struct {
	member bool
	asked  []string
	err    error
	peers  []replica.PeerProbe
	block  chan struct{} // when set, requests for a token wait for it or their context
}

func (f *fakeNode) Web() (WebLogin, error) { return WebLogin{Token: "T"}, nil }

func (f *fakeNode) Disk(_ context.Context, volume, path string) (Disk, error) {
	f.note("disk %s %q", volume, path)
	return Disk{Socket: "/run/s", Export: volume + "/" + path}, f.err
}

func (f *fakeNode) Reopen(_ context.Context, volume, path string) (Reopened, error) {
	f.note("reopen %s %q", volume, path)
	return Reopened{Closed: 2}, f.err
}

func (f *fakeNode) Events(_ context.Context, since time.Time) Events {
	return Events{Events: []Event{{Nodes: []string{since.UTC().Format(time.RFC3339Nano)}}}}
}

func (f *fakeNode) Ask(_ context.Context, node, topic string, body []byte) ([]byte, error) {
	if topic == RebuildTopic {
		f.note("%s on %s: %s", topic, node, body)
	}
	return fmt.Appendf(nil, `{"node":%q,"topic":%q,"body":%s}`, node, topic, body), nil
}

func (f *fakeNode) note(format string, a ...any) {
	f.asked = append(f.asked, fmt.Sprintf(format, a...))
}

func (f *fakeNode) About() About {
	return About{Version: "1.2", State: Running, PID: 7, NFS: "192.0.2.1:2050,127.0.0.1:2050"}
}

func (f *fakeNode) KnowDisks(context.Context, volume.ID) error { return nil }

func (f *fakeNode) StopBlockers(context.Context, string) ([]replica.Blocker, error) {
	return nil, f.err
}

func (f *fakeNode) ClusterID() string { return "c" }

func (f *fakeNode) Cluster() (Cluster, error) {
	if !f.member {
		return nil, replica.ErrNoIdentity
	}
	return f, nil
}

func (f *fakeNode) Init(_ context.Context, cluster, node string) (Invitation, error) {
	f.note("init %s %s", cluster, node)
	return Invitation{Token: "tok"}, f.err
}

func (f *fakeNode) Top(_ context.Context, history time.Duration) (Top, error) {
	f.note("top %s", history)
	return Top{}, f.err
}

func (f *fakeNode) Load(history time.Duration) (Load, error) {
	f.note("load %s", history)
	if !f.member {
		return Load{}, replica.ErrNoIdentity
	}
	return Load{Nodes: []NodeLoad{{Node: "n1", Self: true, Load: &load.Report{CPUPercent: 12.5}}}}, f.err
}

func (f *fakeNode) Join(_ context.Context, node, address, token string, _ bool) error {
	f.note("join %s %s %s", node, address, token)
	return f.err
}

func (f *fakeNode) Status(context.Context) replica.Status {
	return replica.Status{
		Node:    replica.NodeStatus{ID: 1, Name: "n1", Address: "10.0.0.1:7370"},
		Nodes:   []replica.NodeStatus{{ID: 1, Name: "n1"}, {ID: 2, Name: "n2"}, {ID: 3, Name: "n3", Joining: true}},
		Volumes: []replica.VolumeStatus{{ID: 9, Name: "vm", Primary: "n1", UsedBytes: 1 << 50}},
	}
}

func (f *fakeNode) Probe(context.Context) replica.Probe {
	return replica.Probe{Peers: []replica.PeerProbe{{Node: "n2", RoundTrip: time.Millisecond}}}
}

func (f *fakeNode) Present(context.Context) []replica.PeerProbe { return f.peers }

func (f *fakeNode) NewToken(ctx context.Context, _ string) (string, error) {
	if f.block != nil {
		select {
		case <-f.block:
		case <-ctx.Done():
			return "", fmt.Errorf("write to the cluster's log: %w", ctx.Err())
		}
	}
	return "secret", f.err
}

func (f *fakeNode) CreateVolume(_ context.Context, name string, replicas int) (replica.VolumeStatus, error) {
	f.note("create %s %d", name, replicas)
	return replica.VolumeStatus{Name: name}, f.err
}

func (f *fakeNode) DeleteVolume(_ context.Context, name string) error {
	f.note("delete %s", name)
	return f.err
}

func (f *fakeNode) Transfer(_ context.Context, volume, node string) error {
	f.note("transfer %s %s", volume, node)
	return f.err
}

func (f *fakeNode) SetReplicas(_ context.Context, volume string, count int) error {
	f.note("replicas %s %d", volume, count)
	return f.err
}

func (f *fakeNode) MoveVolume(_ context.Context, volume, from, to string) error {
	f.note("move %s %s %s", volume, from, to)
	return f.err
}

func (f *fakeNode) Verify(_ context.Context, volume string, req replica.VerifyRequest) error {
	f.note("verify %s %v", volume, req)
	return f.err
}

func (f *fakeNode) RebuildReplica(_ context.Context, volume string, discard bool) error {
	f.note("rebuild %s %t", volume, discard)
	return f.err
}

func (f *fakeNode) RetryReplica(_ context.Context, volume string) error {
	f.note("retry %s", volume)
	return f.err
}

func (f *fakeNode) RemoveNode(_ context.Context, node string) error {
	f.note("remove %s", node)
	return f.err
}

func (f *fakeNode) SetAddress(_ context.Context, node, address string) error {
	return fmt.Errorf("node %q does not answer at %s", node, address)
}

func (f *fakeNode) Survive(_ context.Context, without, volumes []string, do bool) (replica.Survival, error) {
	return replica.Survival{Node: "n1", Without: without, Done: do, Volumes: []replica.Outcome{{Volume: strings.Join(volumes, ","), Fate: replica.Forced}}}, nil
}

func (f *fakeNode) Keys(context.Context) replica.Keys {
	return replica.Keys{Nodes: []replica.NodeKeys{{Node: "n1", Renewed: true}}}
}

func (f *fakeNode) RenewKeys(context.Context) error {
	f.note("renew keys")
	return f.err
}

func (f *fakeNode) ReplaceToken(_ context.Context, node string) (string, error) {
	f.note("replace %s", node)
	return "secret", f.err
}

func (f *fakeNode) Service(_ context.Context, volume string) (replica.Service, error) {
	f.note("service %s", volume)
	return replica.Service{Cluster: "c", ID: 9, Volume: volume, Serving: true}, f.err
}

func (f *fakeNode) AwaitService(_ context.Context, volume string) (replica.Service, error) {
	f.note("await %s", volume)
	if volume == "none" && !slices.Contains(f.asked, "create none 0") {
		return replica.Service{}, fmt.Errorf("volume %q: %w", volume, replica.ErrNoVolume)
	}
	if volume == "idle" {
		return replica.Service{Reason: "volume \"idle\" has no primary yet"}, f.err
	}
	return replica.Service{Cluster: "c", ID: 9, Volume: volume, Serving: true}, f.err
}

func (f *fakeNode) Claim(_ context.Context, volume, path string) (bool, error) {
	f.note("activate %s %s", volume, path)
	return true, f.err
}

func (f *fakeNode) Snapshots(_ context.Context, volume, path string, held bool) ([]replica.Snapshot, error) {
	f.note("snapshots %s %s %t", volume, path, held)
	return []replica.Snapshot{{Name: "one"}}, f.err
}

func (f *fakeNode) TakeSnapshot(_ context.Context, volume, name string, paths []string) error {
	f.note("snapshot %s %s %s", volume, name, paths)
	return f.err
}

func (f *fakeNode) Rollback(_ context.Context, volume, name string, paths []string, idle bool) error {
	f.note("rollback %s %s %s %t", volume, name, paths, idle)
	return f.err
}

func (f *fakeNode) DeleteSnapshot(_ context.Context, volume, name string, paths []string) error {
	f.note("delete snapshot %s %s %s", volume, name, paths)
	return f.err
}

func (f *fakeNode) DeleteSnapshots(_ context.Context, volume, path string) error {
	f.note("delete snapshots %s %s", volume, path)
	return f.err
}

func (f *fakeNode) OpenSnapshot(_ context.Context, volume, name, path string) (string, error) {
	f.note("open %s %s %s", volume, name, path)
	return "opened/" + name, f.err
}

func (f *fakeNode) CloneImage(_ context.Context, volume, path, snapshot, to string) error {
	f.note("clone %s %s %s %s", volume, path, snapshot, to)
	return f.err
}

func (f *fakeNode) MakeFolders(_ context.Context, volume string, paths []string) error {
	f.note("folders %s %s", volume, paths)
	return f.err
}

func (f *fakeNode) Deactivate(_ context.Context, volume, path string) error {
	f.note("deactivate %s %s", volume, path)
	return f.err
}

func (f *fakeNode) Images(string) ([]replica.Image, error) {
	return []replica.Image{{Path: "images/100/vm-100-disk-0.raw", Writers: []string{"n1"}, Barred: []string{"n2"}}}, nil
}

// Do answers for a volume with one image.
func (f *fakeNode) Do(_ context.Context, _ volume.ID, op *volume.Op, res *volume.Result) error {
	names := map[volume.FileID]string{volume.RootID: "images", 2: "100", 3: "vm-100-disk-0.raw"}
	attr := volume.Attr{File: op.File + 1, Gen: 1, Type: volume.Directory}
	if op.File == 3 {
		attr.Type, attr.SizeBytes = volume.Regular, 1<<30
	}
	*res = volume.Result{EOF: true, Obj: volume.WCC{Known: true, After: attr},
		Entries: []volume.DirEntry{{Name: names[op.File], Cookie: 3, Attr: attr}}}
	return nil
}

func (f *fakeNode) Allow(_ context.Context, name string, r volume.Rule) error {
	f.note("allow %s %v", name, r)
	return f.err
}

func (f *fakeNode) Deny(_ context.Context, name string, client netip.Prefix) error {
	f.note("deny %s %v", name, client)
	return f.err
}

func (f *fakeNode) ImageUse(_ context.Context, volume, path string) (image.Use, error) {
	f.note("use %s %q", volume, path)
	return image.Use{}, f.err
}

func (f *fakeNode) ForgetUser(_ context.Context, volume, path string, pid int) error {
	f.note("forget %s %q %d", volume, path, pid)
	return f.err
}

func (f *fakeNode) ForceDeleteVolume(_ context.Context, name string) error {
	f.note("force deletion of %s", name)
	return f.err
}

func (f *fakeNode) Space(context.Context, string, bool) (Space, error) { return Space{}, nil }

func (f *fakeNode) SetQuota(context.Context, string, uint64, bool) error { return nil }

func (f *fakeNode) SetTrash(context.Context, string, time.Duration) error { return nil }

func (f *fakeNode) Changes(context.Context, string, string, string, string, uint64) (volume.Changes, error) {
	return volume.Changes{}, f.err
}
