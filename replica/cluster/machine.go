package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// Machine is the cluster group's state machine.
type Machine struct {
	fs      disk.FS
	Changed func() // called after each change, from the applier; must not block

	saving chan struct{} // holds one element while a checkpoint is written; taken before mu

	mu          sync.Mutex
	state       State
	conf        []byte
	index, term uint64
	saved       uint64 // index that both files on disk have; 0: they are to be written

	// The volumes' allow lists and quotas as of the last command applied. Requests read them
	// without a lock.
	rules  atomic.Pointer[map[volume.ID][]volume.Rule]
	quotas atomic.Pointer[map[volume.ID]uint64]
}

// Open returns the cluster's state as a data directory of that node has it; index 0: there is none, as before a node that
// has joined hears of the cluster. wrong is what is to be told of the files. It changes nothing.
func Open(fsys disk.FS, node string) (m *Machine, wrong []error, err error) {
	m = &Machine{fs: fsys, Changed: func() {}, saving: make(chan struct{}, 1)}
	s, err := read(fsys, node)
	if err != nil {
		return nil, nil, err
	}
	m.state, m.conf, m.index, m.term = s.State, s.Conf, s.Index, s.Term
	if s.whole {
		m.saved = s.Index
	}
	m.publish()
	return m, s.wrong, nil
}

// publish puts the state's allow lists and quotas into effect. The lock is held, or nobody
// else has the machine yet.
func (m *Machine) publish() {
	rules := make(map[volume.ID][]volume.Rule, len(m.state.Volumes))
	quotas := map[volume.ID]uint64{}
	for _, v := range m.state.Volumes {
		rules[v.ID] = v.Clients
		if v.QuotaBytes > 0 {
			quotas[v.ID] = v.QuotaBytes
		}
	}
	m.rules.Store(&rules)
	m.quotas.Store(&quotas)
}

func (m *Machine) Checkpoint(context.Context) (uint64, error) {
	m.saving <- struct{}{}
	defer func() { <-m.saving }()
	m.mu.Lock()
	s := Saved{Index: m.index, Term: m.term, Conf: m.conf, State: m.state}
	saved := m.saved
	m.mu.Unlock()
	if s.Index == saved {
		return saved, nil
	}
	if err := Write(m.fs, s); err != nil {
		return 0, err
	}
	m.mu.Lock()
	m.saved = max(m.saved, s.Index)
	m.mu.Unlock()
	return s.Index, nil
}

func (m *Machine) Applied() (index, term uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.index, m.term
}

func (m *Machine) Conf() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.conf
}

func (m *Machine) ApplyConf(index, term uint64, conf []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index, m.term, m.conf = index, term, conf
	return nil
}

func (m *Machine) Position() (index, term uint64, conf []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.index, m.term, m.conf
}

func (m *Machine) Close() error { return nil }

func (m *Machine) Snapshot() (data []byte, index, term uint64, conf []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	data, err := json.Marshal(m.state)
	if err != nil {
		panic("encode the cluster's state: " + err.Error()) // strings and numbers only
	}
	return data, m.index, m.term, m.conf
}

func (m *Machine) Restore(data []byte, index, term uint64, conf []byte) error {
	var s State
	if err := json.Unmarshal(data, &s); err != nil {
		return fmt.Errorf("decode the cluster's state: %w", err)
	}
	if s.Format > newestFormat {
		return fmt.Errorf("the cluster's state has format %d, this version knows up to %d: upgrade this node", s.Format, newestFormat)
	}
	m.saving <- struct{}{}
	defer func() { <-m.saving }()
	if err := Write(m.fs, Saved{Index: index, Term: term, Conf: conf, State: s}); err != nil {
		return err
	}
	m.mu.Lock()
	m.state, m.conf, m.index, m.term, m.saved = s, conf, index, term, index
	m.publish()
	m.mu.Unlock()
	m.Changed()
	return nil
}

// ForWitness is the state without its secrets, as Restore takes it.
func (m *Machine) ForWitness() (data []byte, index, term uint64, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.state
	s.CAKey, s.Tokens = "", nil
	data, err = json.Marshal(s)
	return data, m.index, m.term, err
}

// State returns the state as it is now. It is looked at many times a second: its slices are everybody's, and nobody changes
// them (Apply makes new ones).
func (m *Machine) State() State {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state
}

func (m *Machine) Apply(index, term uint64, data []byte) (volume.Result, error) {
	var c Command
	if len(data) > 0 {
		dec := json.NewDecoder(bytes.NewReader(data))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&c); err != nil {
			return volume.Result{}, fmt.Errorf("decode cluster command %d (a newer version's? upgrade this node): %w", index, err)
		}
	}
	known, errno := true, volume.OK
	m.mu.Lock()
	if len(data) > 0 {
		next := m.state.clone()
		known, errno = next.apply(index, &c)
		m.state = next
		m.publish()
	}
	if known {
		m.index, m.term = index, term // in one with the state: a checkpoint may be made at any moment
	}
	m.mu.Unlock()
	if !known {
		return volume.Result{}, fmt.Errorf("cluster command %d %q is unknown to this version: upgrade this node", index, c.Do)
	}
	if len(data) > 0 {
		m.Changed()
	}
	return volume.Result{Err: errno}, nil
}

// Rules are the volumes' allow lists as of the last command applied; nobody changes them.
func (m *Machine) Rules() map[volume.ID][]volume.Rule { return *m.rules.Load() }

// Quota returns a volume's quota in bytes, or 0 if it has none. It takes no lock.
func (m *Machine) Quota(id volume.ID) uint64 { return (*m.quotas.Load())[id] }
