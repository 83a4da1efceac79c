package power

import (
	"context"
	"time"

	"trinas/agent/internal/problem"
)

// armingTimeout covers the two minutes for which a dead master keeps HA's lock.
const armingTimeout = 5 * time.Minute

// AwaitArming waits while HA is still disarmed by trinas shutdown. Proxmox would otherwise start HA's guests that have
// onboot, even those that the admin has stopped. The time without a quorum does not count, because no guest starts then.
func (b Boot) AwaitArming(ctx context.Context, guests BootGuests) {
	if len(guests.onBootInHA) == 0 || b.readGuestsUnit(ctx).begun {
		return
	}
	say := func(line string) { b.Say(line + "; to end the wait, run systemctl stop trinas-ha-armed") }
	for hadQuorum := false; !hadQuorum && ctx.Err() == nil; {
		hadQuorum = true
		reasons := await(ctx, armingTimeout, "before guests start", say, func(context.Context) []string {
			disarmed, quorate := b.HA()
			if hadQuorum = hadQuorum && quorate; !disarmed {
				return nil
			}
			return []string{"HA is not armed yet, so Proxmox would start these of its guests even if they were stopped: " + problem.NameGuests(guests.onBootInHA)}
		})
		if len(reasons) == 0 {
			return
		}
	}
}
