package monitor

import (
	"math"
	"time"

	"trinas/agent/load"
	"trinas/nfsgw"
	"trinas/nfsgw/drive"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Activity is what the NFS and NBD servers know about files at one sample.
type Activity struct {
	Completed []nfsgw.FileStats // since the previous sample
	Waits     []nfsgw.FileWait
	Opens     []drive.OpenWait
}

// nameFunc returns the name of a volume, and the paths of those of its files that are known.
type nameFunc func(volume.ID, []volume.FileID) (string, map[volume.FileID]string)

// imageName identifies an image for people.
type imageName struct {
	volume string
	path   text.Name
}

// images returns one entry for each file that has completed or waiting requests. span is the time
// since the previous sample.
func (a *Activity) images(span time.Duration, lookUp nameFunc) []load.Image {
	nameOf := a.names(lookUp)
	out := make([]load.Image, 0, len(a.Completed))
	index := map[imageName]int{}
	for i := range a.Completed {
		f := &a.Completed[i]
		name := nameOf(f.Volume, f.File)
		index[name] = len(out)
		out = append(out, load.Image{Volume: name.volume, Path: name.path,
			Reads: latencyOf(&f.Reads, span), Writes: latencyOf(&f.Writes, span),
			ReadBytesPerSec: perSec(f.ReadBytes, span), WriteBytesPerSec: perSec(f.WrittenBytes, span)})
	}
	wait := func(name imageName, requests int, oldest time.Duration) {
		if _, listed := index[name]; !listed {
			index[name] = len(out)
			out = append(out, load.Image{Volume: name.volume, Path: name.path})
		}
		image := &out[index[name]]
		image.WaitingRequests += requests
		image.OldestWaitSec = max(image.OldestWaitSec, math.Round(10*oldest.Seconds())/10)
	}
	for _, w := range a.Waits {
		wait(nameOf(w.Volume, w.File), w.Requests, w.Oldest)
	}
	for _, o := range a.Opens {
		wait(imageName{o.Volume, o.Path}, 1, o.Age)
	}
	return load.Limit(out)
}

// names looks up all files of the activity, with one call for each volume.
func (a *Activity) names(lookUp nameFunc) func(volume.ID, volume.FileID) imageName {
	files := map[volume.ID][]volume.FileID{}
	for i := range a.Completed {
		if f := &a.Completed[i]; f.File != 0 {
			files[f.Volume] = append(files[f.Volume], f.File)
		}
	}
	for _, w := range a.Waits {
		files[w.Volume] = append(files[w.Volume], w.File)
	}
	volumes, paths := map[volume.ID]string{}, map[volume.ID]map[volume.FileID]string{}
	for vol := range files {
		volumes[vol], paths[vol] = lookUp(vol, files[vol])
	}
	return func(vol volume.ID, file volume.FileID) imageName {
		switch path := paths[vol][file]; {
		case file == 0:
			return imageName{"", load.OtherFiles}
		case file == volume.RootID: // a lookup waits for its directory
			return imageName{volumes[vol], "/"}
		case path == "":
			return imageName{volumes[vol], text.Name(replica.UnknownName(file))}
		default:
			return imageName{volumes[vol], text.Name(path)}
		}
	}
}
