package metrics

import (
	"cmp"
	"slices"
	"time"

	"trinas/nfsgw"
	"trinas/nfsgw/drive"
	"trinas/replica"
)

// log shows the node's write-ahead log, its disk and its certificate.
func (e emitter) log(f *replica.Stats, st *replica.Status) {
	e.histogram("trinas_log_write_duration_seconds", "How long writes of the log took, each with its sync.", &f.LogWrites)
	e.counter("trinas_log_written_bytes_total", "Bytes written to the log.", float64(f.LogBytesWritten))
	e.gauge("trinas_log_size_bytes", "Size of the log.", float64(st.Log.Bytes))
	e.gauge("trinas_log_limit_bytes", "What the log may take (log.limit).", float64(st.Log.LimitBytes))
	e.is("trinas_log_slow", "Whether the log's disk is slow, so that this node gives away what it is the primary of.", st.Log.Slow)
	e.gauge("trinas_data_free_bytes", "What the data directory can still take.", float64(f.FreeBytes))
	e.gauge("trinas_certificate_expiry_timestamp_seconds", "When this node's certificate ends, in seconds since 1970.",
		float64(f.CertificateEnds.Unix()))
}

// pools shows this node's pools, including the default one.
func (e emitter) pools(st *replica.Status) {
	i := slices.IndexFunc(st.Nodes, func(n replica.NodeStatus) bool { return n.Name == st.Node.Name })
	if i < 0 {
		return
	}
	for _, p := range st.Nodes[i].PoolList() {
		e.is("trinas_pool_available", "Whether a pool of this node is in service.", p.Unavailable == "", "pool", p.Name)
		e.gauge("trinas_pool_read_errors", "Unreadable sectors on a pool's disk since the agent started.", float64(p.ReadErrors), "pool", p.Name)
		if p.Unavailable == "" { // its space is unknown otherwise
			e.gauge("trinas_pool_size_bytes", "Size of a pool's file system.", float64(p.TotalBytes), "pool", p.Name)
			e.gauge("trinas_pool_free_bytes", "Free space of a pool beyond its reserve.", float64(p.FreeBytes), "pool", p.Name)
			e.is("trinas_pool_full", "Whether a pool accepts no new data.", p.Lack != "", "pool", p.Name)
		}
	}
}

// cluster shows the nodes as this one sees them, and its own health.
func (e emitter) cluster(st *replica.Status) {
	e.is("trinas_cluster_has_primary", "Whether the cluster's own group has a primary that this node knows of.", st.Cluster.Primary != "")
	e.gauge("trinas_cluster_may_fail_nodes", "How many more nodes may fail, whichever they are, with guests going on and nothing lost.", float64(st.Margin.MayFail))
	e.is("trinas_node_witness", "Whether this node is a witness, which votes and has no data.", st.Node.Witness)
	for _, n := range st.Nodes {
		e.is("trinas_node_connected", "Whether this node is connected to another one, or is it.", n.Connected, "peer", n.Name)
	}
	for _, h := range []replica.Health{replica.Healthy, replica.Degraded, replica.Unfit} {
		e.is("trinas_node_health", "This node's health: 1 for the one that it has.", h == st.Node.Health, "health", string(h))
	}
}

// health shows the verdict of trinas health, this node's waiting requests, and its links.
func (e emitter) health(st *replica.Status) {
	e.gauge("trinas_health_status", "The verdict of trinas health on this node: 0 is OK, 1 WARNING, 2 CRITICAL.", float64(st.Health.Verdict.Code()))
	counts := map[[2]string]int{}
	for _, p := range st.Health.Problems {
		counts[[2]string{p.Check, string(p.Severity)}]++
	}
	for kind, n := range counts {
		e.gauge("trinas_health_problems", "The reasons for that verdict, counted by kind.", float64(n), "check", kind[0], "severity", kind[1])
	}
	for _, v := range st.Volumes {
		var own replica.Wait
		waited := 0.0
		if i := slices.IndexFunc(st.Waits, func(w replica.Wait) bool { return w.Node == st.Node.Name && w.Volume == v.Name }); i >= 0 {
			own = st.Waits[i]
			waited = max(time.Since(own.Since).Seconds(), 0.001) // the clock may have been set back
		}
		e.gauge("trinas_volume_wait_seconds", "For how long this node's requests for a volume have waited or been refused; 0 while none has waited for 5 s.",
			waited, "volume", v.Name)
		e.is("trinas_volume_writes_refused", "Whether this node's writes to a volume are refused for lack of space.", own.Refused, "volume", v.Name)
	}
	for _, n := range st.Nodes {
		for _, l := range n.LinkList() {
			e.is("trinas_link_good", "Whether a link to another node passes large probes reliably.", l.State == "good", "peer", n.Name, "address", l.Address)
			if l.InUse {
				e.is("trinas_link_fallback", "Whether the traffic for another node uses a fallback link.", l.Fallback, "peer", n.Name)
			}
		}
	}
}

// replicas shows what this node's replicas have counted.
func (e emitter) replicas(f *replica.Stats) {
	for i := range f.Volumes {
		v := &f.Volumes[i]
		e.is("trinas_volume_has_primary", "Whether a volume with a replica here has a primary that this node knows of.", v.HasPrimary, "volume", v.Name)
		e.is("trinas_volume_primary", "Whether this node is the volume's primary.", v.Primary, "volume", v.Name)
		e.gauge("trinas_volume_files", "Files of all types in the volume.", float64(v.Files), "volume", v.Name)
		e.gauge("trinas_volume_used_bytes", "Space that the volume's files take on this replica.", float64(v.UsedBytes), "volume", v.Name)
		e.gauge("trinas_volume_dirty_bytes", "What was written to the files of this replica and not given to the disk yet.", float64(v.DirtyBytes), "volume", v.Name)
		e.histogram("trinas_commit_duration_seconds", "How long changes took at this primary until a majority had synced them and they were applied.",
			&v.Commits, "volume", v.Name)
		e.counter("trinas_reads_total", "Reads and other queries answered as the primary.", float64(v.Reads), "volume", v.Name)
		e.counter("trinas_lease_misses_total", "Reads that the lease did not cover, so that the secondaries were asked.", float64(v.LeaseMisses), "volume", v.Name)
		e.counter("trinas_primary_changes_total", "Changes of the volume's primary that this node has seen.", float64(v.Primaries), "volume", v.Name)
		e.counter("trinas_resyncs_total", "Resyncs of this replica that have ended.", float64(v.Resyncs), "volume", v.Name)
		e.counter("trinas_resync_fetched_bytes_total", "Bytes of file data that resyncs have fetched.", float64(v.ResyncBytes), "volume", v.Name)
		e.counter("trinas_deposited_bytes_total", "Bytes of large writes that went to their files alone, and not through the log as well.", float64(v.DepositedBytes), "volume", v.Name)
		e.counter("trinas_merged_bytes_total", "Bytes that merges of deleted snapshots have moved while this node was the primary.", float64(v.MergedBytes), "volume", v.Name)
		e.gauge("trinas_volume_table_bytes", "Estimated memory that the volume's metadata takes on this node.", float64(v.TableBytes), "volume", v.Name)
		e.counter("trinas_volume_checkpoint_bytes_total", "Bytes of metadata that checkpoints have written.", float64(v.CheckpointBytes), "volume", v.Name)
		e.gauge("trinas_volume_checkpoint_stall_seconds", "The longest time for which a checkpoint has held up writes since the replica was opened.",
			v.CheckpointStall.Seconds(), "volume", v.Name)
	}
	for pool, bytes := range f.GuestBytes {
		e.counter("trinas_pool_guest_written_bytes_total", "Bytes that guests on any node have written to this node's replicas in a pool.", float64(bytes), "pool", pool)
	}
	e.gauge("trinas_failed_replicas", "Replicas of this node that are out of service.", float64(len(f.Failed)))
}

// volumes shows the replicas of the volumes that this node is the primary of.
func (e emitter) volumes(st *replica.Status) {
	states := []replica.ReplicaState{replica.UpToDate, replica.SyncTarget, replica.Outdated, replica.Failed}
	for _, v := range st.Volumes {
		if v.Primary != st.Node.Name {
			continue
		}
		e.gauge("trinas_volume_missing_replicas", "Replicas that a volume lacks and that no node is known to rebuild.", float64(v.Missing), "volume", v.Name)
		e.gauge("trinas_volume_may_fail_nodes", "How many more nodes a volume can do without.", float64(v.Margin.MayFail), "volume", v.Name)
		e.gauge("trinas_volume_free_bytes", "What a majority of the replicas can still take, within the quota.", float64(v.FreeBytes), "volume", v.Name)
		e.gauge("trinas_volume_quota_bytes", "The limit of a volume's used space; 0 without a quota.", float64(v.QuotaBytes), "volume", v.Name)
		e.gauge("trinas_volume_pool_info", "The pool in which a volume's replicas belong, as a label.", 1, "volume", v.Name, "pool", v.Pool())
		merges := cmp.Or(v.Merges, &replica.MergeStatus{})
		e.gauge("trinas_volume_merge_backlog_layers", "Layers of deleted snapshots that have yet to be merged or removed.", float64(merges.Layers), "volume", v.Name)
		e.gauge("trinas_volume_merge_backlog_bytes", "Data that merges of deleted snapshots have yet to move.", float64(merges.Bytes), "volume", v.Name)
		for _, r := range v.Replicas {
			for _, s := range states {
				e.is("trinas_replica_state", "A replica's state, told by the primary: 1 for the one that it has.", r.State == s,
					"volume", v.Name, "node", r.Node, "state", string(s))
			}
			e.gauge("trinas_replica_lag_entries", "Entries of the primary's log that a replica is not known to have synced.",
				float64(r.LagEntries), "volume", v.Name, "node", r.Node)
			e.gauge("trinas_replica_lag_bytes", "The size of the writes that a replica lacks.", float64(r.LagBytes), "volume", v.Name, "node", r.Node)
			e.gauge("trinas_replica_lag_seconds", "The age of the oldest write that a replica lacks.", r.LagSec, "volume", v.Name, "node", r.Node)
			e.gauge("trinas_replica_damaged_ranges", "Ranges that the last verification found damaged and that are not repaired.",
				float64(r.Damaged), "volume", v.Name, "node", r.Node)
			left := 0.0
			if r.Resync != nil {
				left = float64(r.Resync.TotalBytes - min(r.Resync.DoneBytes, r.Resync.TotalBytes))
			}
			e.gauge("trinas_replica_resync_left_bytes", "What a replica that is being brought up to date has yet to fetch.", left,
				"volume", v.Name, "node", r.Node)
		}
	}
}

// gateway shows what the NFS server has served.
func (e emitter) gateway(f nfsgw.Stats) {
	for i := range f.Procedures {
		p := &f.Procedures[i]
		e.histogram("trinas_nfs_request_duration_seconds", "How long NFS requests took, waits for a primary included.", &p.Latency, "procedure", p.Name)
	}
	e.counter("trinas_nfs_read_bytes_total", "Bytes that clients have read.", float64(f.ReadBytes))
	e.counter("trinas_nfs_written_bytes_total", "Bytes that clients have written.", float64(f.WrittenBytes))
	e.gauge("trinas_nfs_connections", "Connections of NFS clients.", float64(f.Connections))
}

// disks are images that QEMU has over NBD.
func (e emitter) disks(f *drive.Stats) {
	const name, help = "trinas_nbd_request_duration_seconds", "How long requests for guests' disks over NBD took, waits for a primary included; zero is a discard, too."
	e.histogram(name, help, &f.Reads, "request", "read")
	e.histogram(name, help, &f.Writes, "request", "write")
	e.histogram(name, help, &f.Zeros, "request", "zero")
	e.counter("trinas_nbd_read_bytes_total", "Bytes that guests have read of disks over NBD.", float64(f.ReadBytes))
	e.counter("trinas_nbd_written_bytes_total", "Bytes that guests have written to disks over NBD.", float64(f.WrittenBytes))
	e.gauge("trinas_nbd_connections", "Connections to guests' disks over NBD.", float64(f.Connections))
	e.gauge("trinas_nbd_write_caches", "Disks of guests that have a write cache.", float64(f.WriteCaches))
	e.gauge("trinas_nbd_write_cache_bytes", "Memory of the cached writes that a majority may not have yet.", float64(f.WriteCacheBytes))
}
