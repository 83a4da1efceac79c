package cluster

import (
	"maps"

	"trinas/replica/volume"
)

// Limits of a volume's settings. Every version must agree on them.
const (
	MaxSettings     = 1024
	MaxSettingBytes = 1024 // of a key and its value together
)

// Setting is one entry of Volume.Settings. An empty value removes it.
type Setting struct {
	Key   string `json:"key"`
	Value string `json:"value,omitempty"`
}

// HadSetting reports whether a setting was ever made. Versions without settings, and so without
// trash and restore points, cannot take part since.
func (s *State) HadSetting() bool { return s.Format >= settingsFormat }

func (s *State) changeSetting(id volume.ID, to Setting) volume.Errno {
	v := s.VolumeByID(id)
	if v == nil {
		return volume.ENOENT
	}
	settings := map[string]string{}
	maps.Copy(settings, v.Settings)
	if settings[to.Key] = to.Value; to.Value == "" {
		delete(settings, to.Key)
	}
	if len(settings) > MaxSettings || len(to.Key)+len(to.Value) > MaxSettingBytes {
		return volume.ENOSPC
	}
	v.Settings, s.Format = settings, max(s.Format, settingsFormat)
	return volume.OK
}
