package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/text"
)

const (
	defaultEvery = 30 * time.Second
	defaultKeep  = "last=6,hourly=12,daily=14,weekly=4"
	// backKeep is the default on the way back, where the copies lie above the guests' restore points.
	backKeep = "last=2"

	minEvery     = 5 * time.Second
	maxEvery     = 31 * 24 * time.Hour
	minRate      = 128 << 10
	maxAddresses = 8
	// listenWait is how long a new offer may take to be served.
	listenWait = 3 * tickEvery
)

var errNoMirror = errors.New("no mirror is named")

// findMirror finds a mirror by its name or its ID.
func (s *Service) findMirror(ctx context.Context, name string) (mirror, error) {
	for _, m := range s.mirrors() {
		if m.settings.Name == name || m.id == name {
			_, err := s.store.Open(ctx, m.Name)
			return m, err
		}
	}
	return mirror{}, fmt.Errorf("%w %.64q: see trinas mirror status", errNoMirror, name)
}

var hostName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9.-]{0,252}$`)

// parseAddresses adds the port to those that have none.
func parseAddresses(given []string, defaultPort string) (addresses []string, err error) {
	if len(given) == 0 || len(given) > maxAddresses {
		return nil, fmt.Errorf("give 1 to %d addresses, not %d", maxAddresses, len(given))
	}
	for _, address := range given {
		host, port, err := net.SplitHostPort(strings.TrimSpace(address))
		if err != nil {
			host, port = strings.Trim(address, "[] "), defaultPort
		}
		ip, notIP := netip.ParseAddr(host)
		if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 || notIP != nil && !hostName.MatchString(host) || ip.Zone() != "" {
			return nil, fmt.Errorf("cannot read the address %.80q: give a host and optionally a port, such as 192.0.2.1:%s", address, config.MirrorPort)
		}
		if address = net.JoinHostPort(host, port); !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses, nil
}

// apply returns the settings with a change.
func (m mirrorSettings) apply(c control.MirrorChange) (_ mirrorSettings, err error) {
	if len(c.Addresses) > 0 || len(m.Addresses) == 0 {
		if m.Addresses, err = parseAddresses(c.Addresses, config.MirrorPort); err != nil {
			return m, err
		}
	}
	m.EverySec, m.Paused = *cmp.Or(c.EverySec, &m.EverySec), *cmp.Or(c.Paused, &m.Paused)
	if m.EverySec < int64(minEvery/time.Second) || m.EverySec > int64(maxEvery/time.Second) {
		return m, errors.New("copies can be made every 5s to 31d: choose another interval")
	}
	if m.RateBytesPerSecond = *cmp.Or(c.RateBytesPerSecond, &m.RateBytesPerSecond); m.RateBytesPerSecond != 0 && m.RateBytesPerSecond < minRate {
		return m, fmt.Errorf("a rate of %s a second is too low: give at least %s, such as 10MiB, or off", text.Bytes(m.RateBytesPerSecond), text.Bytes(minRate))
	}
	if err := checkBridges(c.Bridges); err != nil {
		return m, err
	}
	m.Bridges = withBridges(m.Bridges, c.Bridges)
	retention, err := protect.ParseRetention(*cmp.Or(c.Keep, &m.Keep))
	if err == nil {
		m.Keep = retention.String()
	}
	return m, err
}

// AddMirror implements control.Mirrorer.
func (s *Service) AddMirror(ctx context.Context, req control.AddMirrorRequest) (control.Mirror, error) {
	m, err := s.addMirror(ctx, req)
	if err != nil {
		return control.Mirror{}, fmt.Errorf("add the mirror: %w", err)
	}
	s.Log.Info("a mirror was added", "event", "mirror-changed", "volume", m.Name, "mirror", m.settings.Name, "change", "was added")
	return m.describe(), nil
}

func (s *Service) addMirror(ctx context.Context, req control.AddMirrorRequest) (m mirror, err error) {
	token, err := parseToken(req.Token)
	if err == nil {
		m.settings, err = mirrorSettings{EverySec: int64(defaultEvery / time.Second), Keep: defaultKeep, Seed: req.Seed}.apply(req.MirrorChange)
	}
	if err == nil {
		err = s.Protect.CheckRules(ctx, m.settings.Keep)
	}
	if err == nil && req.Name != "" && !validName.MatchString(req.Name) {
		err = fmt.Errorf("%.64q cannot be its name: use up to 63 letters, digits, '.', '_' and '-'", req.Name)
	}
	if err != nil {
		return m, err
	}
	if _, own := s.offerWithKey(token.id()); own {
		return m, errors.New("the token is this cluster's own: run the command at the other site")
	}
	h, err := s.greet(ctx, m.settings.Addresses, token)
	if err != nil {
		return m, err
	}
	existing, err := s.findMirror(ctx, h.Pair)
	switch {
	case errors.Is(err, errNoMirror):
		err = s.place(ctx, &m, h, req)
	case err == nil && req.Name != existing.settings.Name:
		err = fmt.Errorf("the offer claims to continue the mirror %s: if that is right, add --name %[1]s", existing.settings.Name)
	case err == nil:
		m.pair = existing.pair
		if m.settings, err = existing.settings.apply(req.MirrorChange); err == nil {
			// The new source has got these guests from here. News of their takeover would block them there.
			err = m.removeAll(ctx, untoldDir)
		}
	}
	if err != nil {
		return m, err
	}
	if err := s.pairWith(ctx, m, token); err != nil {
		if existing.id == "" {
			err = errors.Join(err, m.clearMirror(ctx))
		}
		return m, err
	}
	return m, nil
}

// greet asks the source who it is. That does not use up the token.
func (s *Service) greet(ctx context.Context, addresses []string, token secret) (h hello, err error) {
	c := s.newClient(addresses, func(context.Context) ([]storedKey, error) { return []storedKey{{Secret: token}}, nil })
	defer c.close()
	for began := time.Now(); ; {
		if h, err = c.probe(ctx); err == nil || time.Since(began) > listenWait || timing.Sleep(ctx, tickEvery/4) != nil {
			break
		}
	}
	if err != nil {
		for _, m := range s.mirrors() {
			if slices.Equal(m.settings.Addresses, addresses) {
				return h, fmt.Errorf("mirror %s exists already for these addresses, and a token works once: see trinas mirror status (if the token is new: %w)", m.settings.Name, err)
			}
		}
		return h, fmt.Errorf("%w: check the addresses and the firewall; a token works once, for a day", err)
	}
	if !pairID.MatchString(h.Pair) {
		return h, errors.New("the source's reply is invalid")
	}
	return h, nil
}

// place chooses a new mirror's name and volume.
func (s *Service) place(ctx context.Context, m *mirror, h hello, req control.AddMirrorRequest) (err error) {
	inUse := func(name string) bool {
		return slices.ContainsFunc(s.mirrors(), func(other mirror) bool { return other.settings.Name == name || other.id == name })
	}
	if m.id, m.settings.Name = h.Pair, cmp.Or(req.Name, nameOr(h.Cluster, "source")); inUse(m.settings.Name) {
		return fmt.Errorf("a mirror is named %s already: choose another name with --name", m.settings.Name)
	}
	name, volumes := req.Volume, s.store.Volumes()
	back := slices.DeleteFunc(s.pairsWith(cluster.OfferPrefix), func(p pair) bool { return p.id != h.Pair })
	switch {
	case len(back) > 0 && name != "" && name != back[0].Name:
		return fmt.Errorf("these guests return to volume %s: leave out --volume", back[0].Name)
	case len(back) > 0:
		if name = back[0].Name; req.Keep == nil {
			m.settings.Keep = backKeep
		}
	case name != "":
	case len(volumes) == 1:
		name = volumes[0].Name
	case slices.ContainsFunc(volumes, func(v store.Volume) bool { return v.Name == h.Volume }):
		name = h.Volume
	case len(volumes) > 0:
		return errors.New("this cluster has several volumes: choose one with --volume")
	default:
		name = nameOr(h.Volume, "vms")
		if _, err = s.Node.CreateVolume(ctx, name, 0); err == nil {
			err = s.Node.SetTrash(ctx, name, replica.DefaultTrashTime)
		}
		if err != nil {
			return err
		}
	}
	m.Volume, err = s.store.Open(ctx, name)
	return err
}

// pairWith stores the mirror, and exchanges the token for a key. The setting comes first, so a node
// that is too old refuses while the token is still good.
func (s *Service) pairWith(ctx context.Context, m mirror, token secret) error {
	if err := m.set(ctx, cluster.MirrorPrefix, m.settings); err != nil {
		return err
	}
	if m.settings.Seed {
		mark := func(ctx context.Context, in pair) error { return in.Write(ctx, in.path(seedFile), nothing{}) }
		if err := cmp.Or(mark(ctx, m.pair), m.inOthers(ctx, mark)); err != nil {
			return err
		}
	}
	if err := m.writeKey(ctx, mirrorKeysDir, storedKey{Secret: token}); err != nil {
		return err
	}
	c := s.newClient(m.settings.Addresses, m.mirrorKeys)
	defer c.close()
	if _, err := c.probe(ctx); err != nil {
		return err
	}
	return s.renewKey(ctx, m.pair, c)
}

// clearMirror removes a mirror that has no copies.
func (p pair) clearMirror(ctx context.Context) error {
	if err := p.removeAll(ctx, incomingDir, copiesDir, verifiedDir, guestsFile, untoldDir, formerDir, seedFile, mirrorKeysDir); err != nil {
		return err
	}
	return cmp.Or(p.set(ctx, cluster.MirrorPrefix, nil), p.removeIfUnused(ctx))
}

// ChangeMirror implements control.Mirrorer.
func (s *Service) ChangeMirror(ctx context.Context, name string, req control.MirrorChange) (control.Mirror, error) {
	m, err := s.findMirror(ctx, name)
	if err != nil {
		return control.Mirror{}, err
	}
	if m.settings, err = m.settings.apply(req); err == nil && req.Keep != nil {
		err = s.Protect.CheckRules(ctx, *req.Keep)
	}
	if err == nil {
		err = m.set(ctx, cluster.MirrorPrefix, m.settings)
	}
	if err != nil {
		return control.Mirror{}, fmt.Errorf("change mirror %s: %w", name, err)
	}
	s.Log.Info("a mirror was changed", "event", "mirror-changed", "volume", m.Name, "mirror", m.settings.Name, "change", "has new settings")
	return m.describe(), nil
}
