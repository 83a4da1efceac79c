package status

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/text"
)

const (
	// releasedShown is how long health shows a deletion for space.
	releasedShown = 24 * time.Hour
	// maxReleasedGuests keeps the record within cluster.MaxSettingBytes.
	maxReleasedGuests = 50
)

// Released sums up a series of deletions for lack of space. It is stored as JSON in cluster.ReleasedSetting.
// Times are in seconds since 1970.
type Released struct {
	First  int64 `json:"first"`
	Last   int64 `json:"last"`
	Newest int64 `json:"newest"` // when the newest of the deleted snapshots was taken

	Trash  int `json:"trash,omitempty"`
	Points int `json:"points,omitempty"`
	Holds  int `json:"holds,omitempty"`

	Guests     []string `json:"guests,omitempty"`
	MoreGuests bool     `json:"more_guests,omitempty"` // Guests is incomplete
}

// ReleasedOf returns a volume's record, which is zero if it has none.
func ReleasedOf(v *cluster.Volume) (r Released) {
	if json.Unmarshal([]byte(v.Settings[cluster.ReleasedSetting]), &r) != nil {
		return Released{}
	}
	return r
}

// Encode returns the value of the setting.
func (r Released) Encode() string {
	raw, _ := json.Marshal(r) // it has only numbers and strings
	return string(raw)
}

func (r Released) isShown(now time.Time) bool {
	return r.Last != 0 && now.Sub(time.Unix(r.Last, 0)).Abs() < releasedShown
}

// Plus adds further deletions. They begin a new series if health no longer shows r.
func (r Released) Plus(more Released) Released {
	if !r.isShown(time.Unix(more.First, 0)) {
		r = Released{First: more.First}
	}
	r.Last, r.Newest = max(r.Last, more.Last), max(r.Newest, more.Newest)
	r.Trash, r.Points, r.Holds = r.Trash+more.Trash, r.Points+more.Points, r.Holds+more.Holds
	guests := slices.Concat(r.Guests, more.Guests)
	slices.SortFunc(guests, func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) })
	guests = slices.Compact(guests)
	r.Guests = guests[:min(len(guests), maxReleasedGuests)]
	r.MoreGuests = r.MoreGuests || more.MoreGuests || len(guests) > maxReleasedGuests
	return r
}

// addReleased reports a volume's recent deletions for lack of space.
func (l *Problems) addReleased(v *cluster.Volume, now time.Time) {
	r := ReleasedOf(v)
	if !r.isShown(now) {
		return
	}
	var lost []string
	count := func(n int, noun string) {
		if n == 1 {
			lost = append(lost, "1 "+noun)
		} else if n > 1 {
			lost = append(lost, fmt.Sprintf("%d %ss", n, noun))
		}
	}
	count(r.Trash, "trashed disk")
	count(r.Points, "restore point")
	count(r.Holds, "mirror hold")
	p := SpaceReleased.Problem(Object{Volume: v.Name, Time: r.First},
		fmt.Sprintf("free or add space (trinas df %s); trinas points and trinas trash list show what is left", v.Name),
		"volume %s has deleted old data for lack of space: %s, dated up to %s",
		v.Name, text.List(lost, "and"), time.Unix(r.Newest, 0).UTC().Format("2006-01-02 15:04 UTC"))
	if len(r.Guests) > 0 {
		p.Text += "; guests: " + strings.Join(r.Guests, ", ")
	}
	if r.MoreGuests {
		p.Text += " and more"
	} else {
		p.Guests = strings.Join(r.Guests, " ")
	}
	l.AddAll(p)
}
