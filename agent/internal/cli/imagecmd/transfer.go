package imagecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/localfile"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

func (c *Commands) imageImport() *cobra.Command {
	var req control.ImportRequest
	var size string
	var discard bool
	cmd := &cobra.Command{
		Use:   "import VOLUME PATH FILE",
		Short: "Copy a file into a volume, without a mount",
		Long: `Copies FILE to PATH in the volume, and creates missing directories. FILE is a file or a block device
on this machine, or - for a pipe. Holes and blocks of zeros use no space in the volume.

PATH appears only when all data is on the disks of a majority. A pipe cannot tell whether the
program that writes it has failed: give --size to refuse data of another length.

If the import of a file or a device is interrupted after 64 MiB, the same command continues it, on
any node and from any FILE with the same bytes. It first reads the part that has arrived again, to
check that. This part uses space in the volume for seven days, or until the command is repeated with
--discard.

The data is not converted. Data in another format than PATH's ending .raw or .qcow2 is refused, and
so is compressed data under these names.`,
		Example: `  trinas image import vms images/100/vm-100-disk-0.raw disk.raw
  trinas image import vms:iso/debian-13.iso debian-13.iso
  zstdcat disk.raw.zst | trinas image import vms:100/vm-100-disk-1.raw - --size 32G`,
		Args:              cobra.ExactArgs(3),
		ValidArgsFunction: base.CompleteLocalFile,
		RunE: func(cmd *cobra.Command, args []string) error {
			if discard {
				return c.discardImport(cmd.Context(), args[0], text.Name(args[1]))
			}
			source, err := localfile.Open(cmd.Context(), args[2], cmd.InOrStdin())
			if err != nil {
				return err
			}
			defer source.Close()
			if err := expectSize(source, size); err != nil {
				return err
			}
			req.Path, req.Mode, req.DataBytes = text.Name(args[1]), source.Mode, source.DataBytes
			return c.importFile(cmd.Context(), args[0], req, source)
		},
	}
	cmd.Flags().BoolVar(&req.Replace, "replace", false, "replace an existing file that is not in use and has no snapshots")
	cmd.Flags().BoolVar(&req.Raw, "raw", false, "accept a raw disk whose data looks like another format")
	cmd.Flags().BoolVar(&discard, "discard", false, "only remove what an interrupted import to PATH has left")
	cmd.Flags().StringVar(&size, "size", "", "fail unless the data has exactly this `size`")
	return cmd
}

// expectSize applies --size to a source.
func expectSize(source *localfile.Source, flag string) error {
	if flag == "" {
		return nil
	}
	size, err := text.ParseBytes(flag)
	if err != nil {
		return fmt.Errorf("--size: %w", err)
	}
	if source.SizeBytes >= 0 && source.SizeBytes != int64(size) {
		return fmt.Errorf("the file has %d bytes, not the expected %d: check --size", source.SizeBytes, size)
	}
	source.SizeBytes = int64(size)
	return nil
}

func (c *Commands) importFile(ctx context.Context, volume string, req control.ImportRequest, source *localfile.Source) error {
	req.Resumable = source.CanRepeat()
	if err := c.skipImported(ctx, volume, &req, source); err != nil {
		return err
	}
	m := c.newMeter(uint64(max(source.SizeBytes, 0)))
	done, err := c.Client().Import(ctx, volume, req, meteredSource{source, m})
	m.end()
	if err != nil {
		return c.explainImport(ctx, volume, req, err)
	}
	c.warnOfBacking(done)
	return c.Print(term.Say(done, "Imported %s into volume %s: %s.\n", done.Path, done.Volume, m.summary(done)))
}

func (c *Commands) warnOfBacking(done control.Copied) {
	if done.Backing != "" {
		_ = c.ErrOut.Printf("trinas: warning: %s needs its backing file %s, which was not copied\n", done.Path, done.Backing)
	}
}

func (c *Commands) imageExport() *cobra.Command {
	var req control.ExportRequest
	var replace bool
	var at, mirror string
	cmd := &cobra.Command{
		Use:   "export VOLUME PATH FILE",
		Short: "Copy a file or a snapshot out of a volume, without a mount",
		Long: `Copies the file at PATH to FILE on this machine. FILE is a new file, a directory to put it in, a
block device, or - for a pipe. The data is not converted. A file is sparse, and appears under its
name only when it is complete and synced. With a pipe, check the exit status.

The guest may keep running. The export reads a temporary clone, so it is crash-consistent as of its
start, like a snapshot.

--at exports a guest's disk from a restore point or from the trash, and is as for "trinas restore".
With --mirror it exports from a copy of another site's guest, by default from the newest.

The export fails at a block that is bad on all replicas. With --skip-bad-blocks it continues, writes
zeros for each such block of 4 KiB, and lists them. The exit status is then 2.

A block device needs --replace, and must not be mounted. Holes become zeros on it, and the part
beyond the image's size is not changed.`,
		Example: `  trinas image export vms images/100/vm-100-disk-0.raw disk.raw
  trinas image export vms:100/vm-100-disk-0.raw disk.raw --snapshot before-upgrade
  trinas image export vms:100/vm-100-disk-0.raw disk.raw --at "2026-12-24 09:00"
  trinas image export vms:100/vm-100-disk-0.raw - | zstd >disk.raw.zst`,
		Args:              cobra.ExactArgs(3),
		ValidArgsFunction: base.CompleteLocalFile,
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Path = text.Name(args[1])
			target, err := localfile.Create(cmd.Context(), args[2], path.Base(args[1]), c.Out.Raw, replace)
			if err != nil {
				return err
			}
			defer target.Close()
			from, to := path.Ext(args[1]), path.Ext(target.Name)
			if from == ".qcow2" && (to == ".raw" || target.IsDevice) || from == ".raw" && (to == ".qcow2" || to == ".vmdk") {
				return fmt.Errorf("export %s to %s: formats are not converted: export to a %s file, and use qemu-img convert", args[1], target.Name, from)
			}
			if at != "" || mirror != "" {
				return c.exportFromPoint(cmd.Context(), control.RestoreRequest{Volume: args[0], Mirror: mirror}, at, req, target)
			}
			return c.exportFile(cmd.Context(), args[0], req, exportedAs{path: req.Path}, target)
		},
	}
	cmd.Flags().StringVar(&req.Snapshot, "snapshot", "", "export the snapshot with this `name`")
	cmd.Flags().BoolVar(&replace, "replace", false, "replace an existing file, or overwrite a block device")
	cmd.Flags().StringVar(&at, "at", "", "export from the restore point with this `time`, age or ID")
	cmd.Flags().StringVar(&mirror, "mirror", "", "export from a copy in the mirror with this `name`")
	cmd.Flags().BoolVar(&req.SkipBadBlocks, "skip-bad-blocks", false, "write zeros for blocks that no replica can read, and list them")
	cmd.MarkFlagsMutuallyExclusive("snapshot", "at")
	cmd.MarkFlagsMutuallyExclusive("snapshot", "mirror")
	return cmd
}

// exportFromPoint exports a temporary clone of one of a point's disks.
func (c *Commands) exportFromPoint(ctx context.Context, req control.RestoreRequest, at string, export control.ExportRequest, target *localfile.Target) (err error) {
	file := export.Path
	if req.Guest = protect.GuestOf(string(file)); req.Guest == "" {
		return fmt.Errorf("%s is not in a guest's directory, so no point has it: give a path such as images/100/vm-100-disk-0.raw", file)
	}
	if req.At, req.From, err = base.ParseAt(at, time.Now()); err != nil {
		return err
	}
	point, err := c.Client().FindPoint(ctx, req)
	if err != nil {
		return err
	}
	// The disks in two volumes can have one path. A mirror names them by their volumes at the source.
	disks := slices.DeleteFunc(point.Disks, func(d control.PointDisk) bool { return d.Path != file || d.Snapshot == "" })
	index := slices.IndexFunc(disks, func(d control.PointDisk) bool { return d.SourceVolume == req.Volume })
	if index < 0 {
		index = slices.IndexFunc(disks, func(d control.PointDisk) bool {
			return d.SourceVolume == "" && (point.Mirror != "" || point.VolumeOf(d) == req.Volume)
		})
	}
	if index < 0 {
		return fmt.Errorf("%s has no disk %s in volume %s: check the path, or choose another point", point.ID, file, req.Volume)
	}
	point.Volume, point.Disks = point.VolumeOf(disks[index]), disks[index:index+1]
	return c.Client().WithPoint(ctx, point, func(ctx context.Context, paths []string) error {
		export.Path = text.Name(paths[0])
		return c.exportFile(ctx, point.Volume, export, exportedAs{file, " as of " + base.TimeText(point.Time)}, target)
	})
}

// exportedAs is how an export is reported.
type exportedAs struct {
	path text.Name
	when string
}

func (c *Commands) exportFile(ctx context.Context, volume string, req control.ExportRequest, shown exportedAs, target *localfile.Target) error {
	sink := &meteredSink{target: target, meter: c.newMeter(0)}
	done, err := c.Client().Export(ctx, volume, req, sink)
	if done.Path = shown.path; err == nil {
		err = target.Commit()
	}
	sink.meter.end()
	if errors.Is(err, context.Canceled) {
		err = fmt.Errorf("export %s: interrupted", shown.path)
	}
	if refusal, ok := errors.AsType[*control.Error](err); ok { // the agent knows only a point's temporary clone
		refusal.Text = strings.Replace(refusal.Text, string(req.Path), string(shown.path)+shown.when, 1)
	}
	if err != nil && sink.begun && (target.IsDevice || target.IsStdout) {
		return fmt.Errorf("%w; the data in %s is incomplete", err, target.Name)
	}
	if err != nil {
		return err
	}
	c.warnOfBacking(done)
	report := *c
	if target.IsStdout {
		if report.Out = c.ErrOut; !c.JSON && !c.ErrOut.IsTerminal && len(sink.bad) == 0 {
			return nil
		}
	}
	result := exportResult{done, sink.bad}
	summary := term.Say(result, "Exported %s%s to %s: %s.\n", done.Path, shown.when, target.Name, sink.meter.summary(done))
	err = report.Print(term.Result{Value: result, Text: func() string { return summary.Text() + skippedText(sink.bad) }})
	if err == nil && len(sink.bad) > 0 {
		return exportIncomplete
	}
	return err
}

// exportIncomplete ends an export that has skipped bad blocks.
const exportIncomplete = base.ExitStatus(2)

// exportResult is the output of trinas image export.
type exportResult struct {
	control.Copied
	BadBlocks []skippedRange `json:"bad_blocks,omitempty"`
}

// skippedRange is a run of bad blocks, in bytes.
type skippedRange struct {
	Offset uint64 `json:"offset"`
	Length uint64 `json:"length"`
}

func skippedText(ranges []skippedRange) string {
	if len(ranges) == 0 {
		return ""
	}
	w, total := term.NewTable("OFFSET", "LENGTH"), uint64(0)
	for _, r := range ranges {
		w.Printf("%d\t%d\n", r.Offset, r.Length)
		total += r.Length
	}
	return fmt.Sprintf("The export is incomplete. It has zeros in place of %s that no replica can read:\n%s", text.Bytes(total), w)
}

// meterEvery is the shortest time between two updates of the progress line.
const meterEvery = 200 * time.Millisecond

// meter shows the progress of a transfer on a terminal.
type meter struct {
	began time.Time

	mu        sync.Mutex // an import's source may outlive the import
	line      *base.Progress
	sizeBytes uint64 // 0: unknown
	dataBytes uint64
	shown     time.Time
}

func (c *Commands) newMeter(sizeBytes uint64) *meter {
	return &meter{began: time.Now(), line: base.NewProgress(c.ErrOut, c.JSON || !c.ErrOut.IsTerminal), sizeBytes: sizeBytes}
}

func (m *meter) add(offset uint64, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dataBytes += uint64(len(data)); m.line == nil || time.Since(m.shown) < meterEvery {
		return
	}
	m.shown = time.Now()
	at := offset + uint64(len(data))
	line := text.Bytes(at)
	if m.sizeBytes > 0 {
		line = fmt.Sprintf("%s of %s (%d %%)", line, text.Bytes(m.sizeBytes), at*100/m.sizeBytes)
	}
	if took := time.Since(m.began); took >= time.Second {
		line += fmt.Sprintf(", %s/s", text.Bytes(uint64(float64(m.dataBytes)/took.Seconds())))
	}
	m.line.Say(line)
}

func (m *meter) end() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.line.End()
	m.line = nil
}

func (m *meter) summary(done control.Copied) string {
	return fmt.Sprintf("%s with %s of data, in %.1f s", text.Bytes(done.SizeBytes), text.Bytes(done.DataBytes), time.Since(m.began).Seconds())
}

type meteredSource struct {
	control.Source
	meter *meter
}

func (s meteredSource) Next(buf []byte) (uint64, []byte, error) {
	offset, data, err := s.Source.Next(buf)
	if err == nil || err == io.EOF {
		s.meter.add(offset, data)
	}
	return offset, data, err
}

type meteredSink struct {
	target *localfile.Target
	meter  *meter
	begun  bool
	bad    []skippedRange
}

func (s *meteredSink) Begin(file control.Exported) error {
	err := s.target.Begin(file.SizeBytes)
	s.meter.sizeBytes, s.begun = file.SizeBytes, err == nil
	return err
}

func (s *meteredSink) Put(offset uint64, data []byte) error {
	s.meter.add(offset, data)
	return s.target.Put(offset, data)
}

func (s *meteredSink) Skip(offset, length uint64) error {
	if n := len(s.bad); n > 0 && s.bad[n-1].Offset+s.bad[n-1].Length == offset {
		s.bad[n-1].Length += length
	} else {
		s.bad = append(s.bad, skippedRange{offset, length})
	}
	return nil
}
