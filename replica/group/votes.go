package group

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"trinas/replica/disk"
	"trinas/replica/transport"
)

// VotesFile is the file that holds all of a witness's durable state: one ballot per group, in JSON,
// sealed with disk.Seal.
const VotesFile = "votes"

// saveAgain is the delay before a failed save is retried. A retry is safe because it writes a new
// file.
const saveAgain = time.Second

// ballot is a witness's durable state for one group.
type ballot struct {
	Term uint64          `json:"term"`
	Vote uint64          `json:"vote"`
	Mark WitnessPosition `json:"mark"`
}

// MakeVotes creates an empty VotesFile, so that a later start can distinguish a lost file from a
// new witness.
func MakeVotes(fsys disk.FS) error { return writeVotes(fsys, map[uint64]ballot{}) }

func writeVotes(fsys disk.FS, ballots map[uint64]ballot) error {
	body, err := json.Marshal(ballots)
	if err == nil {
		err = disk.ReplaceFile(fsys, VotesFile, disk.Seal(body))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", fsys.Path(VotesFile), err)
	}
	return nil
}

func readVotes(fsys disk.FS) (ballots map[uint64]ballot, err error) {
	body, err := disk.ReadSealed(fsys, VotesFile)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(body, &ballots); err != nil {
		return nil, fmt.Errorf("decode %s: %w", fsys.Path(VotesFile), err)
	}
	// Sync the directory: the previous process may have stopped between the rename and its sync.
	return ballots, fsys.SyncDir(".")
}

func (w *Witness) saveSoon() {
	select {
	case w.due <- struct{}{}:
	default:
	}
}

// Run saves changed ballots until the node stops. Each save covers all groups.
func (w *Witness) Run() {
	var again <-chan time.Time
	for {
		select {
		case <-w.due:
		case <-again:
		case <-w.Options.Closing:
			return
		}
		if again = nil; w.save() != nil {
			again = time.After(saveAgain)
		}
	}
}

// save makes the ballots durable and then sends the responses that were waiting for them.
func (w *Witness) save() error {
	ballots := map[uint64]ballot{}
	w.mu.Lock()
	for id, s := range w.groups {
		ballots[id] = s.now
	}
	w.saving = w.Options.Clock()
	w.mu.Unlock()

	err := writeVotes(w.Disk, ballots)

	w.mu.Lock()
	defer w.mu.Unlock()
	copy(w.saves[1:], w.saves[:])
	w.saves[0], w.saving = w.Options.Clock()-w.saving, 0
	if err != nil && w.failure == nil {
		w.Options.Log.Error("this witness cannot store its votes, and does not vote; retrying", "event", "votes-not-kept", "err", err)
	}
	if w.failure = err; err != nil {
		return err
	}
	for id, b := range ballots {
		if s := w.groups[id]; s != nil {
			w.durable(id, s, b)
		}
	}
	return nil
}

// durable records that a group's ballot b is on disk, and sends the responses that were waiting for
// it. The caller holds mu.
func (w *Witness) durable(group uint64, s *witnessGroup, b ballot) {
	marked := b.Mark != s.saved.Mark
	s.saved = b
	if marked && b.Mark.Term == s.now.Term { // a write may be waiting for this position
		w.Net.Send(b.Mark.Primary, []transport.Message{w.beatAnswer(group, s, b.Mark.Primary, nil)})
	}
	if s.answer != nil && b == s.now {
		w.Net.Send(b.Vote, []transport.Message{{Group: group, Raft: s.answer}})
		s.answer = nil
	}
	if a := s.stateLoss; a.loss != 0 && a.from != 0 && b.Mark.Term >= a.from {
		s.regained, s.stateLoss = a.loss, stateLoss{}
		w.Regained(group)
	}
}

// Failure returns the error of the last attempt to save the votes, or nil if it succeeded.
func (w *Witness) Failure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failure
}

// SaveTime returns how long the witness takes to make a vote durable: the median of the last three
// saves, or the elapsed time of the save in flight if that is longer.
func (w *Witness) SaveTime() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	saves := w.saves
	slices.Sort(saves[:])
	if w.saving == 0 {
		return saves[1]
	}
	return max(saves[1], w.Options.Clock()-w.saving)
}
