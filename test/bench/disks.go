package main

import (
	"context"
	"fmt"

	"trinas/agent/control"
)

// diskImage is reached by NFS and over NBD.
const diskImage = "disk.img"

// nbdURL is the name by which QEMU opens an active image.
func nbdURL(disk control.Disk) string { return "nbd+unix:///" + disk.Export + "?socket=" + disk.Socket }

// disks has QEMU use an image by its own NFS client, which costs less than a mount, and over NBD; then over NBD on a secondary, by the network that most small clusters have.
func (b *longBench) disks(ctx context.Context) error {
	n1, n2 := b.lab.Nodes[0], b.lab.Nodes[1]
	agent := control.NewClient(n1.Socket())
	defer agent.Close()
	nfs := b.ours.of(diskImage)
	if err := nfs.warm(ctx, crowdBytes); err != nil {
		return err
	}
	if err := agent.Activate(ctx, volume, diskImage, 0); err != nil {
		return err
	}
	disk, err := agent.Disk(ctx, volume, diskImage)
	if err != nil {
		return err
	}
	nbd := *nfs
	nbd.name, nbd.url = "NBD", nbdURL(disk)
	secondary := nbd
	secondary.name, secondary.ready = "secondary", func(ctx context.Context) error { return b.lab.SetPrimary(ctx, volume, n2) }
	for _, p := range patterns()[:4] {
		goal := 1.1
		if !p.write {
			goal = 1.5
		}
		if p.depth > 1 {
			goal = 1
		}
		speeds, err := b.inTurn(ctx, p, []*server{nfs, &nbd})
		if err != nil {
			return err
		}
		b.note(trial{Name: p.name + ": NBD over NFS", Value: speeds[1].PerSecond / speeds[0].PerSecond, Goal: goal,
			Detail: fmt.Sprintf("%.0f, %.0f/s", speeds[1].PerSecond, speeds[0].PerSecond)})
		b.note(trial{Name: p.name + ": processor time, NBD over NFS", Value: speeds[1].CPUPer1000Ops / speeds[0].CPUPer1000Ops, Goal: 0.7, Most: true,
			Detail: fmt.Sprintf("agents' %.0f, %.0f µs", speeds[1].CPUPer1000Ops*1000, speeds[0].CPUPer1000Ops*1000)})
	}
	if err := b.lab.SetRate(ctx, "1gbit"); err != nil {
		return err
	}
	for _, p := range patterns() {
		if p.write {
			continue
		}
		speeds, err := b.inTurn(ctx, p, []*server{&nbd, &secondary})
		if err != nil {
			return err
		}
		b.note(trial{Name: p.name + ": on a secondary, over the primary", Value: speeds[1].PerSecond / speeds[0].PerSecond, Goal: 0.95,
			Detail: fmt.Sprintf("%.0f, %.0f/s", speeds[1].PerSecond, speeds[0].PerSecond)})
	}
	if err := b.lab.SetRate(ctx, ""); err != nil {
		return err
	}
	return nbd.verify(ctx, b.scratch+"/"+diskImage, crowdBytes)
}
