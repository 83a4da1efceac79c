// Command pvehost stands in for the programs of a Proxmox host that take part in a shutdown and a boot. Its first
// argument names the program. The behaviour was read in pve-ha-manager 5.2.0 and pve-manager 9.
//
// The hosts share a directory, which replaces their network:
//
//	pve/          the files of /etc/pve
//	online/HOST   locked while that host's corosync runs
//	manager       locked by the CRM that is the master
//	shutdown/HOST a request to power that host off
//	older-ha      if it exists, ha-manager cannot disarm HA
//	events        a line for each start and stop of a guest, and for each failure
//
// It must never be more forgiving than Proxmox, and never hide that a watchdog would have reset a host.
//
// Tests only.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

const (
	sharedDir = "/shared/"
	pveDir    = sharedDir + "pve/" // for reading; writes go through the mount, which needs a quorum
	pveMount  = "/etc/pve/"
)

// host is the name of a host.
type host string

func main() {
	name, err := os.Hostname()
	if err == nil {
		err = host(name).run(strings.Join(os.Args[1:], " "))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func (h host) run(command string) error {
	daemon := map[string]func(context.Context) error{
		"corosync": h.corosync, "watchdog-mux": h.watchdogMux, "pve-ha-crm": h.crm, "pve-ha-lrm": h.lrm,
	}[command]
	if daemon == nil {
		return h.command(command)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return daemon(ctx)
}

// event tells the test. One that begins with FAILED fails it.
func (h host) event(format string, args ...any) {
	f, err := os.OpenFile(sharedDir+"events", os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		panic(err)
	}
	defer f.Close()
	fmt.Fprintf(f, "%s %s: %s\n", time.Now().Format(time.TimeOnly), h, fmt.Sprintf(format, args...))
}

// read returns "" for a missing file.
func read(path string) string {
	raw, _ := os.ReadFile(path)
	return string(raw)
}

// readJSON returns the zero value for a missing file.
func readJSON[T any](path string) (value T) {
	_ = json.Unmarshal([]byte(read(path)), &value)
	return value
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func (h host) replace(path, text string) error {
	if read(path) == text {
		return nil
	}
	temporary := fmt.Sprintf("%s.tmp.%s.%d", path, h, os.Getpid())
	if err := os.WriteFile(temporary, []byte(text), 0o644); err != nil {
		return err
	}
	return os.Rename(temporary, path)
}

func (h host) replaceJSON(path string, value any) error {
	raw, err := json.MarshalIndent(value, "", " ")
	if err != nil {
		return err
	}
	return h.replace(path, string(raw))
}

// warn logs the error of a step that the next round repeats.
func warn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}
