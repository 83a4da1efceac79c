package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"trinas/agent/image"
	"trinas/replica"
)

// This file serves the requests about images, most of which come from the Proxmox storage plugin.

func (s *Server) imageRoutes(mux *http.ServeMux) {
	serve(mux, getService, s.agent.Cluster, func(c Cluster, r request, _ none) (Service, error) {
		ask, ctx := c.Service, r.ctx
		if sec, err := strconv.Atoi(r.query.Get("wait_sec")); err == nil && sec > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, time.Duration(sec)*time.Second)
			defer cancel()
			ask = c.AwaitService
		}
		service, err := ask(ctx, r.name)
		return s.withMount(service), err
	})
	serve(mux, postProvide, s.agent.Cluster, s.provide)
	serve(mux, getImages, s.agent.Cluster, listImages)
	serve(mux, getMap, s.agent.Cluster, mapFile)
	serve(mux, getFile, s.agent.Cluster, func(c Cluster, r request, _ none) (image.Image, error) {
		service, err := usable(r.ctx, c, r.name)
		if err != nil {
			return image.Image{}, err
		}
		out, found, err := image.Stat(r.ctx, c, service.ID, r.path())
		if err == nil && !found {
			err = noFile(r.name, r.path())
		}
		return out, err
	})
	serve(mux, postActivate, s.agent.Cluster, func(c Cluster, r request, in imageRequest) (Activation, error) {
		out := Activation{WasActive: true}
		err := eachImage(c, r, in, func(ctx context.Context, path string) error {
			if err := s.checkActivation(ctx, r.name, path); err != nil {
				return err
			}
			already, err := claim(ctx, c, r.name, path, r.query)
			out.WasActive = out.WasActive && already
			return err
		})
		return out, err
	})
	serve(mux, postDeactivate, s.agent.Cluster, func(c Cluster, r request, in imageRequest) (Deactivation, error) {
		var out Deactivation
		err := eachImage(c, r, in, func(ctx context.Context, path string) error {
			err := c.Deactivate(ctx, r.name, path)
			if deferred, ok := errors.AsType[*image.DeferredError](err); ok {
				out.DeferredFor, err = append(out.DeferredFor, deferred.Users...), nil
			}
			return err
		})
		return out, err
	})
	serve(mux, getDisk, s.agent.Cluster, func(_ Cluster, r request, _ none) (Disk, error) {
		return s.agent.Disk(r.ctx, r.name, r.path())
	})
	serve(mux, postReopen, s.agent.Cluster, func(_ Cluster, r request, in reopenRequest) (Reopened, error) {
		return s.agent.Reopen(r.ctx, r.name, string(in.Path))
	})
	serve(mux, getUsers, s.agent.Cluster, func(c Cluster, r request, _ none) (image.Use, error) {
		_, err := usable(r.ctx, c, r.name)
		if agent, ok := s.agent.(Agent); ok && err == nil {
			return agent.ImageUse(r.ctx, r.name, r.path())
		}
		return image.Use{}, err // a BasicAgent reports no users, because the plugin treats an error as fatal
	})
	serve(mux, deleteUser, s.fullAgent, func(a Agent, r request, _ none) (none, error) {
		pid, err := strconv.Atoi(r.PathValue("pid"))
		if err != nil {
			return none{}, badRequest("give the pid of one of the image's users", "%.20q is not a process ID", r.PathValue("pid"))
		}
		return none{}, a.ForgetUser(r.ctx, r.name, r.path(), pid)
	})
}

// These are query parameters of an activation, because an older agent would refuse an unknown field of the body.
const (
	migratedFrom = "migrated_from" // the source's host, in a live migration
	proxmoxTask  = "task"          // the type of Proxmox's task, such as vzdump
)

// MigrationTarget is a Cluster that tells a live migration from other starts.
type MigrationTarget interface {
	ClaimForMigration(ctx context.Context, volume, path, sourceHost string) (already bool, err error)
}

// taskClaimer is a Cluster that tells backups and clones from starts.
type taskClaimer interface {
	ClaimForTask(ctx context.Context, volume, path, task string) (already bool, err error)
}

func claim(ctx context.Context, c Cluster, volume, path string, query url.Values) (already bool, err error) {
	if target, ok := c.(MigrationTarget); ok && query.Get(migratedFrom) != "" {
		return target.ClaimForMigration(ctx, volume, path, query.Get(migratedFrom))
	}
	if claimer, ok := c.(taskClaimer); ok {
		return claimer.ClaimForTask(ctx, volume, path, query.Get(proxmoxTask))
	}
	return c.Claim(ctx, volume, path)
}

// eachImage calls change for the image of a request, and for its chain if the request says so.
func eachImage(c Cluster, r request, in imageRequest, change func(ctx context.Context, path string) error) error {
	ctx, paths := r.ctx, []string{string(in.Path)}
	if in.WaitSec > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(in.WaitSec)*time.Second)
		defer cancel()
	}
	if in.Chain {
		service, err := c.AwaitService(ctx, r.name)
		switch {
		case err != nil:
			return err
		case service.CutOff:
			return fmt.Errorf("image %s: %w", in.Path, replica.CutOffError(service))
		}
		if paths, err = image.Chain(ctx, c, service.ID, string(in.Path)); err != nil {
			return err
		}
	}
	for _, path := range paths {
		if err := change(ctx, path); err != nil {
			return err
		}
	}
	return nil
}

// ActivationLister is a Cluster that asks other nodes for a volume's activated images.
type ActivationLister interface {
	// ActivatedImages fails if no replica answers.
	ActivatedImages(ctx context.Context, volume string) ([]replica.Image, error)
}

func activatedImages(ctx context.Context, c Cluster, volume string) ([]replica.Image, error) {
	if lister, ok := c.(ActivationLister); ok {
		return lister.ActivatedImages(ctx, volume)
	}
	return c.Images(volume)
}

func listImages(c Cluster, r request, _ none) ([]Image, error) {
	service, err := usable(r.ctx, c, r.name)
	if err != nil {
		return nil, err
	}
	found, err := image.List(r.ctx, c, service.ID, cmp.Or(r.query.Get("folder"), image.Folder), r.query.Get("vmid"))
	if err != nil {
		return nil, err
	}
	active, unknown := activatedImages(r.ctx, c, r.name) // the plugin needs only what the files say
	out := make([]Image, len(found))
	for i, f := range found {
		out[i] = Image{Image: f, Writers: []string{}, Barred: []string{}, WritersUnknown: unknown != nil}
		if at := slices.IndexFunc(active, func(a replica.Image) bool { return a.Path == string(f.Path) }); at >= 0 {
			out[i].Writers, out[i].Barred = active[at].Writers, active[at].Barred
		}
	}
	return out, nil
}

func (s *Server) withMount(service replica.Service) Service {
	return Service{Service: service, Mount: mountOf(s.agent.About().NFS, service.Volume)}
}

// mountOf returns how to mount a volume from the first loopback address in a comma-separated list, or nil
// if there is none. The reasons for the options are:
//
//	nconnect                    the requests of many guests must not queue in one connection
//	retry=0                     the caller of mount retries
//	nolock                      there is no NLM; activation keeps writers of an image apart
//	lookupcache=none,actimeo=0  other nodes rename, replace and grow files, and the kernel would use
//	                            the old ones for up to a minute (test/e2e/caches)
func mountOf(addresses, volume string) *Mount {
	for address := range strings.SplitSeq(addresses, ",") {
		a, err := netip.ParseAddrPort(address)
		if err != nil || !a.Addr().IsLoopback() && !a.Addr().IsUnspecified() {
			continue
		}
		host, proto := a.Addr().String(), "tcp"
		switch {
		case a.Addr().IsUnspecified(): // Go's listener on [::] also accepts IPv4
			host = "127.0.0.1"
		case a.Addr().Is6():
			host, proto = "["+host+"]", "tcp6"
		}
		return &Mount{
			Source: host + ":/" + volume,
			Options: fmt.Sprintf("vers=3,proto=%s,mountproto=%[1]s,port=%d,mountport=%[2]d,"+
				"nolock,hard,nconnect=4,retry=0,lookupcache=none,actimeo=0", proto, a.Port()),
		}
	}
	return nil
}

// usableWait is how long a request about files waits for the volume to have a primary. It is shorter than
// the callers' timeouts, so that they learn the reason.
const usableWait = 4 * time.Second

// usable returns a volume's service if it can be used through this node, and otherwise the reason.
func usable(ctx context.Context, c Cluster, name string) (replica.Service, error) {
	ctx, cancel := context.WithTimeout(ctx, usableWait)
	defer cancel()
	service, err := c.AwaitService(ctx, name)
	if err == nil && !service.Serving {
		err = &Error{Text: service.Reason, Hint: "see trinas status"}
	}
	return service, err
}
