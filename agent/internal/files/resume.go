package files

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// A resumable import records its progress in a file beside its temporary file. The record names only
// data that a majority has synced. An import that continues clones the temporary file, so the former
// import cannot change it, even if that is still running on another node.

const (
	progressPrefix = "progress-"
	// progressBytes of data arrive between two records. A smaller import is not worth keeping.
	progressBytes = 64 << 20
	// keepPartial is how long an interrupted import waits to be continued.
	keepPartial = 7 * 24 * time.Hour
)

var _ control.PartialKeeper = (*Service)(nil)

// progress is stored as JSON.
type progress struct {
	control.Partial
	Path text.Name `json:"path"`
	Temp string    `json:"temp"` // the name of the temporary file
}

// progressFile returns the path of the record for an import to file.
func progressFile(file string) string {
	return fmt.Sprintf("%s/%s%.16x", tempDir, progressPrefix, sha256.Sum256([]byte(file)))
}

func isProgress(e image.Entry) bool {
	return strings.HasPrefix(path.Base(string(e.Path)), progressPrefix)
}

func (s *Service) recordsOf(v replica.Service) store.Volume {
	return store.Volume{Client: s.records, ID: v.ID, Name: v.Volume}
}

// readProgress returns the zero value unless the record is intact, and its temporary file exists.
func (s *Service) readProgress(ctx context.Context, v replica.Service, record string) (p progress, err error) {
	if err = s.recordsOf(v).Read(ctx, record, &p); errors.Is(err, store.ErrNoRecord) || err == nil && !tempName.MatchString(p.Temp) {
		return progress{}, nil
	} else if err != nil {
		return progress{}, err
	}
	// A file with a second name has been published.
	if attr, err := image.Find(ctx, s.node, v.ID, tempDir+"/"+p.Temp); err != nil || attr.Nlink != 1 {
		return progress{}, err
	}
	return p, nil
}

// Partial implements control.PartialKeeper.
func (s *Service) Partial(ctx context.Context, v replica.Service, name text.Name, discard bool) (_ control.Partial, err error) {
	defer describe(&err, "import", v, name)
	file, err := cleanPath(name)
	if err != nil {
		return control.Partial{}, err
	}
	p, err := s.readProgress(ctx, v, progressFile(file))
	if err == nil && discard && p.Temp != "" {
		err = s.discard(ctx, v, p)
	}
	return p.Partial, err
}

func (s *Service) discard(ctx context.Context, v replica.Service, p progress) error {
	return cmp.Or(s.recordsOf(v).Remove(ctx, tempDir+"/"+p.Temp), s.recordsOf(v).Remove(ctx, progressFile(string(p.Path))))
}

// recorder follows one resumable import.
type recorder struct {
	progress
	records store.Volume
	saved   uint64 // the DataBytes in the record; 0: there is none
}

func (r *recorder) isDue() bool { return r.DataBytes-r.saved >= progressBytes }

// save needs all pieces so far to be written.
func (r *recorder) save(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepWait)
	defer cancel()
	err := r.records.Write(ctx, progressFile(string(r.Path)), r.progress)
	if err == nil {
		r.saved = r.DataBytes
	}
	return err
}

// resume creates the temporary file t from the interrupted import whose sum is given.
func (s *Service) resume(ctx context.Context, v replica.Service, t temp, r *recorder, sum string) (attr volume.Attr, err error) {
	former, err := s.readProgress(ctx, v, progressFile(string(r.Path)))
	if err == nil && former.Sum != sum {
		err = errors.New("the interrupted import has changed or expired meanwhile: make sure that no other one is running, and repeat the command")
	}
	if err == nil {
		err = s.node.CloneImage(ctx, v.Volume, tempDir+"/"+former.Temp, "", t.path())
	}
	if err == nil {
		attr, err = image.Find(ctx, s.node, v.ID, t.path())
	}
	if err == nil { // later pieces may have arrived too
		_, err = s.do(ctx, v.ID, volume.Op{Kind: volume.SetAttr, File: attr.File, Gen: attr.Gen, Set: volume.SetAttrs{Size: &former.End}})
	}
	if r.Partial = former.Partial; err == nil {
		err = r.save(ctx)
	}
	if err != nil {
		return attr, err
	}
	return attr, r.records.Remove(ctx, tempDir+"/"+former.Temp)
}

// sweepProgress removes the imports that were not continued in time. It returns the names of the others' temporary files.
func (s *Service) sweepProgress(ctx context.Context, v replica.Service) (resumable map[string]bool, err error) {
	resumable = map[string]bool{}
	files, err := s.recordsOf(v).List(ctx, tempDir)
	for _, f := range files {
		if err != nil || !strings.HasPrefix(f.Name, progressPrefix) {
			continue
		}
		var p progress
		switch p, err = s.readProgress(ctx, v, tempDir+"/"+f.Name); {
		case err != nil:
		case p.Temp == "" && f.Age() > strangerAge:
			err = s.recordsOf(v).Remove(ctx, tempDir+"/"+f.Name)
		case p.Temp != "" && f.Age() > keepPartial && s.node.ClockIsSteady():
			if err = s.discard(ctx, v, p); err == nil {
				s.log.Info("a leftover temporary file was removed", "event", "leftover-removed", "volume", v.Volume, "path", tempDir+"/"+p.Temp)
			}
		default:
			resumable[p.Temp] = true
		}
	}
	return resumable, err
}
