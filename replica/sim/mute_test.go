package sim

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
)

// Goal: a muted problem stays visible on all nodes, and leaves the verdict. It counts again when it
// gets worse, when its time has passed, when it is unmuted, and when it returns after it had ended.
func TestHealth_Mute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 5006, 3)
		c.waitUpToDate(c.Volume("v"))
		affect := func(guests string) {
			var m replica.Machine
			if guests != "" {
				m.Problems = []replica.Problem{{Severity: replica.Warning, Check: "late", Text: "guests are late: " + guests, Guests: guests}}
			}
			c.Node(3).SetHostReport(m)
		}
		expect := func(what string, after time.Duration, verdict replica.Verdict, muted int) {
			t.Helper()
			time.Sleep(after)
			for id := range uint64(3) {
				if h := c.Node(id + 1).Status(t.Context()).Health; h.Verdict != verdict || len(h.Muted) != muted {
					t.Fatalf("%s: node %d has %+v", what, id+1, h)
				}
			}
		}
		mute := func(length time.Duration) {
			t.Helper()
			if muted, err := c.Node(2).Mute(t.Context(), "late", length); err != nil || len(muted) != 1 {
				t.Fatal(muted, err)
			}
			expect("muted", time.Second, replica.OK, 1)
		}
		affect("100")
		expect("at first", time.Second, replica.Warning, 0)
		if _, err := c.Node(1).Mute(t.Context(), "lat", 0); err == nil || !strings.Contains(err.Error(), "one of late") {
			t.Error(err)
		}
		mute(time.Minute)
		expect("expired", time.Minute, replica.Warning, 0)
		mute(0)
		affect("100 101")
		expect("worse", 20*time.Second, replica.Warning, 0)
		affect("100")
		expect("as before", time.Second, replica.Warning, 0)
		mute(0)
		if err := c.Node(1).Unmute(t.Context(), "late"); err != nil {
			t.Fatal(err)
		}
		expect("unmuted", time.Second, replica.Warning, 0)
		mute(0)
		affect("")
		expect("ended", 6*time.Minute, replica.OK, 0)
		affect("100")
		expect("returned", time.Second, replica.Warning, 0)
	})
}

// Goal: a mute hides the problem of one volume, and not that of another whose name differs only in its
// digits. That holds for a mute that release 0.4.0 has stored too.
func TestHealth_MuteOfOneVolume(t *testing.T) {
	t.Parallel()
	const released = "mute/late/c9c3ed8b"
	for name, mute := range map[string]func(context.Context, *replica.Node) error{
		"new": func(ctx context.Context, n *replica.Node) error {
			_, err := n.Mute(ctx, "late", 0)
			return err
		},
		"released": func(ctx context.Context, n *replica.Node) error {
			return n.ChangeSetting(ctx, "v", released, `{"severity":"WARNING"}`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 5006, 3)
				c.waitUpToDate(c.Volume("v"))
				affect := func(volumes ...string) {
					var m replica.Machine
					for _, v := range volumes {
						m.Problems = append(m.Problems, replica.Problem{Severity: replica.Warning, Check: "late",
							Text: "volume " + v + " is late", Object: replica.ProblemObject{Volume: v}})
					}
					c.Node(3).SetHostReport(m)
					time.Sleep(time.Second)
				}
				affect("4tb")
				if err := mute(t.Context(), c.Node(2)); err != nil {
					t.Fatal(err)
				}
				for range 30 {
					time.Sleep(time.Second)
					if h := c.Node(1).Status(t.Context()).Health; h.Verdict != replica.OK || len(h.Muted) != 1 {
						t.Fatalf("%+v", h)
					}
				}
				affect("4tb", "8tb")
				if h := c.Node(1).Status(t.Context()).Health; len(h.Muted) != 1 || len(h.Problems) != 1 || h.Problems[0].Object.Volume != "8tb" {
					t.Errorf("%+v", h)
				}
			})
		})
	}
}
