package takeover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/ha"
	"trinas/agent/internal/program"
	"trinas/agent/pve"
	"trinas/replica"
)

// statusWait bounds the question to Proxmox, which reaches another node over ssh.
const statusWait = 30 * time.Second

// PlanRestore returns what a restore would do. If the guest has an active disk although Proxmox reports it as
// stopped, it sets req.Idle.
func PlanRestore(ctx context.Context, client Client, dir pve.Dir, req *control.RestoreRequest) (control.Restored, error) {
	dryRun := *req
	dryRun.DryRun = true
	plan, err := client.Restore(ctx, dryRun)
	if errors.Is(err, replica.ErrImageInUse) && isStopped(ctx, client, dir, req.Guest) {
		req.Idle, dryRun.Idle = true, true
		return client.Restore(ctx, dryRun)
	}
	return plan, err
}

// isStopped returns false unless Proxmox says so. Only the guest's own node knows.
func isStopped(ctx context.Context, client Client, dir pve.Dir, guest string) bool {
	ctx, cancel := context.WithTimeout(ctx, statusWait)
	defer cancel()
	vmid, _ := strconv.Atoi(guest)
	configs, err := dir.GuestConfigs(vmid)
	c, exists := configs[vmid]
	if err != nil || !exists {
		return false
	}
	command, folder := "qm", "qemu"
	if c.Kind == "ct" {
		command, folder = "pct", "lxc"
	}
	if st, err := client.Status(ctx); err == nil && st.Status != nil && ha.LocalNode(dir, st.Node.Name) == c.Node {
		out, err := program.Output(ctx, command, "status", guest)
		return err == nil && strings.TrimSpace(string(out)) == "status: stopped"
	}
	var state struct{ Status string }
	out, err := program.Output(ctx, "pvesh", "get", fmt.Sprintf("/nodes/%s/%s/%d/status/current", c.Node, folder, vmid), "--output-format", "json")
	return err == nil && json.Unmarshal(out, &state) == nil && state.Status == "stopped"
}
