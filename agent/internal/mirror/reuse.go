package mirror

import (
	"context"
	"fmt"
	"slices"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
)

// This file tells when the copies with a number are not those of the guest that has it at the source. A
// transfer retires them, but the new guest may never get one.

// listedGuest is an entry of the source's list.
type listedGuest struct {
	offeredGuest
	// Identity is nil while the guest's disks change, and from release 0.4.0 and older.
	Identity *protect.Identity `json:"identity,omitempty"`
}

// noteIdentity records whether the guest that the source lists is the one in the copies.
func (g *guestState) noteIdentity(listed *protect.Identity) {
	switch {
	case listed == nil:
	case g.copies > 0 && !g.identity.Same(*listed):
		g.Superseded = g.newest.id
	default:
		g.Superseded = ""
	}
}

// isSuperseded reports whether another guest has got the number since this copy, which is the newest.
func (k knownGuest) isSuperseded(last point) bool { return last.id != "" && k.Superseded == last.id }

// ownerNote returns a note for a copy that is not known to be of the source's present guest with its
// number, or "".
func (p pair) ownerNote(ctx context.Context, s shelf, c point, saved manifest) string {
	var known knownGuests
	_ = p.Read(ctx, p.path(guestsFile), &known) // a takeover must not fail for a note
	name, now := nameOr(saved.identity().Name, ""), known.Guests[c.guest]
	switch {
	case now.isSuperseded(newest(s.current)), slices.ContainsFunc(s.former, func(f formerGuest) bool { return hasPoint(f.copies, c.id) }):
		return fmt.Sprintf("This is %s, which the source has removed. Its number has gone to another one there, %s.",
			control.GuestNamed(name), control.GuestNamed(now.Name))
	case now.Removed:
		return fmt.Sprintf("This is %s, which the source has removed.", control.GuestNamed(name))
	case now.Name != name && now.Name != "":
		return fmt.Sprintf("This is %s. At the source, number %s has the name %q now.", control.GuestNamed(name), c.guest, now.Name)
	}
	return ""
}
