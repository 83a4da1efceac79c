package cluster

import (
	"fmt"
	"slices"
	"time"

	"trinas/replica/text"
)

// AdminSettings lists the settings that admins can change. Each row becomes a flag of trinas volume set, a line
// of trinas volume show, and an entry in the volume's status.
func AdminSettings() []AdminSetting {
	return []AdminSetting{
		{
			Key: TrashSetting, Default: "off", Examples: []string{"3d"}, Parse: parseTrash, Format: formatDuration,
			Help: "the `time` for which removed disks are kept, such as 3d, or off",
		},
		{
			Key: PoolSetting, Default: DefaultPool,
			Help: "the `pool` to which the replicas move, one at a time, or default",
		},
	}
}

// AdminSetting describes a setting that admins can change. Its value has two forms: the one that admins type
// and read, and the one that is stored.
type AdminSetting struct {
	// Key is the stored key, and the name of the flag.
	Key string
	// Help is the flag's help text. A word in back quotes names its value.
	Help string
	// Default is the value of a setting that is not stored. Typing it removes the setting.
	Default string
	// Examples are the values that a shell offers besides Default.
	Examples []string
	// Parse checks a value, and returns its stored form, or "" to remove the setting. Its error says
	// which values are valid. If it is nil, any text is stored as it is.
	Parse func(value string) (stored string, err error)
	// Format is the reverse of Parse. If it is nil, the stored form is shown.
	Format func(stored string) string
}

// FindAdminSetting returns the row of a key, if admins can change it.
func FindAdminSetting(key string) (AdminSetting, bool) {
	rows := AdminSettings()
	if i := slices.IndexFunc(rows, func(r AdminSetting) bool { return r.Key == key }); i >= 0 {
		return rows[i], true
	}
	return AdminSetting{}, false
}

// Stored returns the stored form of a value that an admin has typed. "" removes the setting.
func (r AdminSetting) Stored(value string) (string, error) {
	switch {
	case value == r.Default:
		return "", nil
	case r.Parse == nil:
		return value, nil
	}
	return r.Parse(value)
}

// Shown returns a stored value as admins read and type it.
func (r AdminSetting) Shown(stored string) string {
	switch {
	case stored == "":
		return r.Default
	case r.Format == nil:
		return stored
	}
	return r.Format(stored)
}

// VisibleSettings returns those of a volume's stored settings that are in the table, as admins read them. It
// returns nil if there are none.
func VisibleSettings(stored map[string]string) (shown map[string]string) {
	for _, r := range AdminSettings() {
		if stored[r.Key] == "" {
			continue
		}
		if shown == nil {
			shown = map[string]string{}
		}
		shown[r.Key] = r.Shown(stored[r.Key])
	}
	return shown
}

// The limits of TrashSetting.
const (
	minTrashTime = time.Minute
	maxTrashTime = 366 * 24 * time.Hour
)

func parseTrash(value string) (string, error) {
	if value == "none" { // as for the quota
		return "", nil
	}
	keep, err := text.ParseDuration(value)
	if err != nil || keep == 0 {
		return "", err
	}
	if keep < minTrashTime || keep > maxTrashTime {
		return "", fmt.Errorf("the trash keeps disks for 1m to 366d, not for %s: choose another time, or off", text.ExactDuration(keep))
	}
	return keep.String(), nil
}

// SettingDuration reads a stored duration. It returns 0 for a setting that is not stored.
func SettingDuration(stored string) time.Duration {
	d, _ := time.ParseDuration(stored) // Parse has checked it
	return d
}

func formatDuration(stored string) string { return text.ExactDuration(SettingDuration(stored)) }
