package cluster

import (
	"maps"
	"regexp"
	"strings"
	"testing"
)

// Goal: each row can be a flag, replaces no other setting, and accepts the values that it shows.
func TestAdminSettings_Rows(t *testing.T) {
	taken := map[string]bool{WhenFullSetting: true, ReleasedSetting: true, PointsSetting: true, "quota": true, "force": true, "json": true, "socket": true, "volume": true, "help": true}
	for _, r := range AdminSettings() {
		if !regexp.MustCompile(`^[a-z]+(-[a-z]+)*$`).MatchString(r.Key) || taken[r.Key] {
			t.Errorf("key %q is no name of a flag, or is taken", r.Key)
		}
		taken[r.Key] = true
		if r.Default == "" || !strings.Contains(r.Help, r.Default) {
			t.Errorf("%s: the help %q does not name the default %q", r.Key, r.Help, r.Default)
		}
		for _, value := range append(r.Examples, r.Default) {
			if stored, err := r.Stored(value); err != nil || r.Shown(stored) != value {
				t.Errorf("%s: %q is stored as %q and shown as %q: %v", r.Key, value, stored, r.Shown(stored), err)
			}
		}
	}
}

// Goal: the trash's time is stored in the form that every release reads, and only within its limits.
func TestAdminSettings_Trash(t *testing.T) {
	trash, _ := FindAdminSetting(TrashSetting)
	for value, want := range map[string]string{
		"1m": "1m0s", "3d": "72h0m0s", "1d12h": "36h0m0s", "366d": "8784h0m0s", "off": "", "none": "", "0": "", "0s": "",
	} {
		if stored, err := trash.Stored(value); err != nil || stored != want {
			t.Errorf("%q is stored as %q, want %q: %v", value, stored, want, err)
		}
	}
	for _, value := range []string{"59s", "366d1s", "-1h", "3", "on", ""} {
		if stored, err := trash.Stored(value); err == nil {
			t.Errorf("%q is stored as %q, want an error", value, stored)
		}
	}
}

// Goal: the settings that trinas keeps for itself are neither shown nor open to admins.
func TestAdminSettings_OtherKeys(t *testing.T) {
	stored := map[string]string{PointsSetting: "1h0m0s last=3", OfferKeyPrefix + "1": "{}", MutePrefix + "node-down/1": "{}"}
	for key := range stored {
		if _, found := FindAdminSetting(key); found {
			t.Errorf("admins can change %s", key)
		}
	}
	if shown := VisibleSettings(stored); shown != nil {
		t.Errorf("shown: %v, want nothing", shown)
	}
	stored[TrashSetting] = "72h0m0s"
	if shown := VisibleSettings(stored); !maps.Equal(shown, map[string]string{TrashSetting: "3d"}) {
		t.Errorf("shown: %v, want only the trash", shown)
	}
}
