package replica

import (
	"errors"
	"io/fs"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// CheckFormats returns an error if the log or a volume's checkpoint has a format that this version does
// not know, or may not be read. Inspect covers the identity and the cluster state. It reads only headers,
// and the node may be running.
//
// Damage and read errors are not reported: the node starts with them, or reports them itself.
func CheckFormats(fsys disk.FS) error {
	errs := []error{wal.CheckFormat(fsys, LogDir)}
	volumes, err := fsys.List(datadir.VolumesDir)
	errs = append(errs, err)
	for _, name := range volumes {
		errs = append(errs, volume.CheckFormat(fsys, datadir.VolumesDir+"/"+name))
	}
	for _, err := range errs {
		if errors.Is(err, wal.ErrNewerFormat) || errors.Is(err, volume.ErrNewerFormat) || errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	return nil
}
