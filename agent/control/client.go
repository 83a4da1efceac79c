package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"syscall"
	"time"

	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Client asks an agent through its control socket. Errors are one line that an admin can act on;
// those that the agent answered with are *Error.
type Client struct {
	path string
	http *http.Client
}

// NewClient returns a client of the agent whose control socket is at path. It connects when it is
// first used.
func NewClient(path string) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "unix", path)
	}
	return &Client{path: path, http: &http.Client{
		Transport: &http.Transport{DialContext: dial, MaxIdleConns: 1, DisableCompression: true},
		Timeout:   requestTimeout + 15*time.Second,
	}}
}

// Close drops the connection to the agent.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Status asks for the state of the agent, the node and every volume.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return getStatus.ask(ctx, c, nil)
}

// Init makes the agent's node the first of a new cluster. If node is "", the configured name is
// used.
func (c *Client) Init(ctx context.Context, cluster, node string) (Invitation, error) {
	created, err := c.InitWith(ctx, cluster, node, SetupOptions{})
	return created.Invitation, err
}

// Join makes the agent's node a member of the cluster of the node at address ("host:port").
func (c *Client) Join(ctx context.Context, node, address, token string) error {
	return errorOf(c.JoinWith(ctx, node, address, token, false, SetupOptions{}))
}

// JoinAsWitness is Join for a node that only votes.
func (c *Client) JoinAsWitness(ctx context.Context, node, address, token string) error {
	return errorOf(c.JoinWith(ctx, node, address, token, true, SetupOptions{}))
}

// Token asks for a token that lets one more node join, once, within an hour.
func (c *Client) Token(ctx context.Context) (Invitation, error) {
	return postToken.ask(ctx, c, nil)
}

// Probe makes the agent check its connections to the other nodes. It takes a few seconds.
func (c *Client) Probe(ctx context.Context) (replica.Probe, error) {
	return getProbe.ask(ctx, c, nil)
}

// Volumes lists the volumes.
func (c *Client) Volumes(ctx context.Context) ([]replica.VolumeStatus, error) {
	return getVolumes.ask(ctx, c, nil)
}

// CreateVolume creates a volume on that many nodes, or on the default number for 0. It returns once
// the volume has a primary.
func (c *Client) CreateVolume(ctx context.Context, name string, replicas int) (replica.VolumeStatus, error) {
	return postVolume.call(ctx, c, volumeRequest{Name: name, Replicas: replicas})
}

// CreateVolumeWithoutTrash is CreateVolume for a volume whose trash is off.
func (c *Client) CreateVolumeWithoutTrash(ctx context.Context, name string, replicas int) (replica.VolumeStatus, error) {
	return postVolume.call(ctx, c, volumeRequest{Name: name, Replicas: replicas, NoTrash: true})
}

// DeleteVolume removes a volume and everything in it, on every node. It is refused while an image is active.
func (c *Client) DeleteVolume(ctx context.Context, name string) error {
	return errorOf(deleteVolume.ask(ctx, c, nil, name))
}

// ForceDeleteVolume is DeleteVolume, also while images of the volume are active.
func (c *Client) ForceDeleteVolume(ctx context.Context, name string) error {
	return errorOf(deleteVolume.ask(ctx, c, url.Values{"force": {"1"}}, name))
}

// SetPrimary makes node the volume's primary, or any other node if node is "".
func (c *Client) SetPrimary(ctx context.Context, volume, node string) error {
	return errorOf(postPrimary.call(ctx, c, primaryRequest{Node: node}, volume))
}

// MoveVolume begins to move a volume's replica between nodes. If to is "", the agent chooses the
// target.
func (c *Client) MoveVolume(ctx context.Context, volume, from, to string) error {
	return errorOf(postMove.call(ctx, c, moveRequest{From: from, To: to}, volume))
}

// SetReplicas begins to change the number of a volume's replicas.
func (c *Client) SetReplicas(ctx context.Context, volume string, count int) error {
	return errorOf(postReplicas.call(ctx, c, replicasRequest{Replicas: count}, volume))
}

// Verify starts or stops the verification of a volume. VolumeStatus.Verify shows the progress.
func (c *Client) Verify(ctx context.Context, volume string, req replica.VerifyRequest) error {
	return errorOf(postVerify.call(ctx, c, req, volume))
}

// RetryReplica brings the agent's own replica of a volume, which is Failed, back into service.
func (c *Client) RetryReplica(ctx context.Context, volume string) error {
	return errorOf(postRetry.ask(ctx, c, nil, volume))
}

// RebuildReplica begins to rebuild a Failed replica from the others. If node is "", it is the
// agent's own.
func (c *Client) RebuildReplica(ctx context.Context, volume, node string, discard bool) error {
	return errorOf(postRebuild.call(ctx, c, RebuildRequest{Node: node, Discard: discard}, volume))
}

// RemoveNode begins to empty a node and to take it out of the cluster.
func (c *Client) RemoveNode(ctx context.Context, node string) error {
	return errorOf(deleteNode.ask(ctx, c, nil, node))
}

// SetAddress makes the agent search for another node at an address ("host:port"), and waits a few
// seconds for it.
func (c *Client) SetAddress(ctx context.Context, node, address string) error {
	return errorOf(postAddress.call(ctx, c, addressRequest{Address: address}, node))
}

// Keys reports which nodes have a certificate from the cluster's current CA.
func (c *Client) Keys(ctx context.Context) (replica.Keys, error) {
	return getKeys.ask(ctx, c, nil)
}

// RenewKeys replaces the cluster's CA. Keys reports the progress.
func (c *Client) RenewKeys(ctx context.Context) error {
	return errorOf(postRenewKeys.ask(ctx, c, nil))
}

// ReplaceNode asks for a token that lets one new node join in the place of another, within an hour.
func (c *Client) ReplaceNode(ctx context.Context, node string) (Invitation, error) {
	return postReplace.ask(ctx, c, nil, node)
}

// Events returns the events of all nodes after since.
func (c *Client) Events(ctx context.Context, since time.Time) (Events, error) {
	return getEvents.ask(ctx, c, url.Values{"since": {since.Format(time.RFC3339Nano)}})
}

// Web returns a login for the agent's web page, which is valid once.
func (c *Client) Web(ctx context.Context) (WebLogin, error) {
	return postWeb.ask(ctx, c, nil)
}

// Ask passes a JSON request to the agent of a node, which may be this agent, and returns its JSON
// answer.
func (c *Client) Ask(ctx context.Context, node, topic string, body []byte) ([]byte, error) {
	return postAsk.call(ctx, c, body, node, topic)
}

// Service reports whether a volume can be used through the agent's node, and how to mount it.
func (c *Client) Service(ctx context.Context, volume string) (Service, error) {
	return getService.ask(ctx, c, nil, volume)
}

// Images lists the images in image.Folder: those of one guest, or all if vmid is "".
func (c *Client) Images(ctx context.Context, volume, vmid string) ([]Image, error) {
	return getImages.ask(ctx, c, url.Values{"vmid": {vmid}}, volume)
}

// Activate lets the agent's node write the image at path, from the volume's root. It waits for a
// primary, at most wait (0: a minute), in whole seconds.
func (c *Client) Activate(ctx context.Context, volume, path string, wait time.Duration) error {
	return errorOf(postActivate.call(ctx, c, imageRequest{Path: text.Name(path), WaitSec: int(wait / time.Second)}, volume))
}

// ActivateForMigration is Activate on the target of a live migration from a host. It fences no node, and fails if
// the volume does not serve that host. With an empty sourceHost, it is Activate.
func (c *Client) ActivateForMigration(ctx context.Context, volume, path, sourceHost string, wait time.Duration) error {
	in := imageRequest{Path: text.Name(path), WaitSec: int(wait / time.Second)}
	req, err := postActivate.newRequest(ctx, in, url.Values{migratedFrom: {sourceHost}}, []string{volume})
	if err != nil {
		return err
	}
	return c.do(req, new(Activation))
}

// Deactivate undoes Activate: at once, or when the image's last user on the node has closed it.
func (c *Client) Deactivate(ctx context.Context, volume, path string, wait time.Duration) error {
	return errorOf(c.Release(ctx, volume, path, wait))
}

// Release is Deactivate, and also reports whether that was deferred.
func (c *Client) Release(ctx context.Context, volume, path string, wait time.Duration) (Deactivation, error) {
	return postDeactivate.call(ctx, c, imageRequest{Path: text.Name(path), WaitSec: int(wait / time.Second)}, volume)
}

// Allow adds a rule for client, an address or a network, to the volume's allow list. It replaces
// any rule for the same client.
func (c *Client) Allow(ctx context.Context, name, client string, readOnly bool, squash volume.Squash) (volume.Rule, error) {
	return postClient.call(ctx, c, clientRequest{Client: client, ReadOnly: readOnly, Squash: squash}, name)
}

// Deny takes the rule for client out of the volume's allow list.
func (c *Client) Deny(ctx context.Context, name, client string) error {
	return errorOf(deleteClient.ask(ctx, c, nil, name, client))
}

// OKToStop asks whether a node can stop without blocking anything; "" is the agent's own.
func (c *Client) OKToStop(ctx context.Context, node string) (OKToStop, error) {
	return getOKToStop.ask(ctx, c, url.Values{"node": {node}})
}

// Survive makes the agent's node continue without others, or reports what that would mean.
func (c *Client) Survive(ctx context.Context, req SurvivalRequest) (replica.Survival, error) {
	return postSurvive.call(ctx, c, req)
}

// do sends a request, and decodes the answer into out.
func (c *Client) do(req *http.Request, out any) error {
	resp, err := c.http.Do(req)
	if err != nil {
		return c.unreachable(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes+1))
	if err != nil {
		return fmt.Errorf("the agent's answer ended early: %w: see its log", err)
	}
	if len(b) > maxAnswerBytes {
		return fmt.Errorf("the agent's answer is longer than %d bytes", maxAnswerBytes)
	}
	if resp.StatusCode != http.StatusOK {
		return decodeError(b, "the agent answered "+resp.Status)
	}
	if err := json.Unmarshal(b, out); err != nil {
		return fmt.Errorf("the agent's answer cannot be read: %w: command line and agent are of different versions", err)
	}
	return nil
}

// ErrNoAgent is matched by the errors of a Client whose agent does not run.
var ErrNoAgent = errors.New("no agent answers")

// noAgentError is ErrNoAgent with the socket's path.
type noAgentError string

func (e noAgentError) Error() string {
	return fmt.Sprintf("%v at %s: start it (systemctl start trinas), or name its socket with --socket", ErrNoAgent, string(e))
}

func (e noAgentError) Is(target error) bool { return target == ErrNoAgent }

// unreachable puts a failed exchange into one line with the next step.
func (c *Client) unreachable(err error) error {
	if u := (*url.Error)(nil); errors.As(err, &u) {
		err = u.Err // without the made-up URL
	}
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		return noAgentError(c.path)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("control socket %s: permission denied: run this as root", c.path)
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("no answer from the agent at %s: %w", c.path, err)
	}
	return fmt.Errorf("ask the agent at %s: %w", c.path, err)
}
