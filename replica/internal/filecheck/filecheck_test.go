package filecheck

import (
	"strings"
	"testing"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/local"
	"trinas/replica/internal/parttest"
	"trinas/replica/internal/readback"
	"trinas/replica/internal/verify"
)

// Damage is found on schedule, is logged once, and stays known until it has been repaired.
func TestChecker(t *testing.T) {
	parttest.Run(t, parttest.Members(1), func(t *testing.T, n *parttest.Node) {
		n.Witness = true // and so without a log
		small := readback.NewSmallFiles(n.Disk, datadir.LogDir)
		parttest.WantError(t, disk.ReplaceFile(small, "node.json", []byte("good")), "")
		parttest.WantError(t, disk.ReplaceFile(n.Disk, "node.json", []byte("evil")), "")
		checker := New(Config{Env: n.Env, Cluster: n.Cluster, Replicas: &local.Table{}, Small: small, Interval: time.Hour})
		n.Go(checker.Run)

		time.Sleep(3 * time.Hour)
		if got := checker.Summary(); !strings.Contains(got, "node.json is damaged") || n.Events("file-damaged") != 1 {
			t.Errorf("the summary is %q, after %d events", got, n.Events("file-damaged"))
		}
		found, err := checker.Check(t.Context(), 7, verify.FileRequest{Repair: true})
		if err != nil || len(found) != 1 || !found[0].Repaired || checker.Summary() != "" || n.Events("file-repaired") != 1 {
			t.Errorf("the repair finds %+v (%v), and leaves %q", found, err, checker.Summary())
		}
		if got, err := disk.ReadFile(n.Disk, "node.json"); string(got) != "good" {
			t.Errorf("the file has %q (%v)", got, err)
		}
	})
}
