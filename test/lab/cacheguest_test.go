package lab

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"trinas/test/lab/qemu"
)

// chunkBytes is the unit in which a cachedGuest writes.
const chunkBytes = 64 << 10

// cachedGuest is a QEMU machine whose IDE disk has a write cache. Its firmware only halts, and its monitor makes
// the requests.
type cachedGuest struct {
	*play
	node   *Node
	image  string // its base name is that of the block node
	chunks []byte // the byte that fills each chunk, as acknowledged
	writes byte

	commands *json.Encoder
	answers  *bufio.Scanner
	quit     func()
}

type qmpArgs = map[string]any

// startCachedGuest activates an image, and starts QEMU with further arguments.
func (u *play) startCachedGuest(n *Node, image string, chunks []byte, args ...string) *cachedGuest {
	u.t.Helper()
	g := &cachedGuest{play: u, node: n, image: image, chunks: chunks, writes: slices.Max(chunks)}
	const halt = 0xf4
	firmware := filepath.Join(n.Dir, "firmware")
	u.must(os.WriteFile(firmware, bytes.Repeat([]byte{halt}, 64<<10), 0o600))
	blockdev, err := json.Marshal(g.blockdev(image))
	u.must(err)
	cmd := n.Command(u.ctx, qemu.Program, append(append(qemu.Bare(), args...), "-M", "pc", "-m", "8", "-bios", firmware, "-qmp", "stdio",
		"-blockdev", string(blockdev), "-device", "ide-hd,id=disk,bus=ide.0,write-cache=on,werror=enospc,drive="+filepath.Base(image))...)
	in, err := cmd.StdinPipe()
	u.must(err)
	out, err := cmd.StdoutPipe()
	u.must(err)
	cmd.Stderr = u.t.Output()
	u.must(cmd.Start())
	g.commands, g.answers = json.NewEncoder(in), bufio.NewScanner(out)
	g.quit = func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
	u.t.Cleanup(g.quit)
	g.do("qmp_capabilities", qmpArgs{})
	return g
}

// blockdev activates an image, and returns QEMU's options for it.
func (g *cachedGuest) blockdev(image string) qmpArgs {
	at, err := g.node.activateDisk(g.ctx, "v", image)
	g.must(err)
	return qmpArgs{"driver": "raw", "node-name": filepath.Base(image), "file": qmpArgs{
		"driver": "nbd", "server": qmpArgs{"type": "unix", "path": at.Socket}, "export": cmp.Or(at.DeviceExport, at.WriteBackExport),
		"reconnect-delay": 600,
	}}
}

// do returns a command's result, and what QEMU has printed meanwhile. qemu-io reports only in that way.
func (g *cachedGuest) do(command string, args qmpArgs) (result any, printed string) {
	g.t.Helper()
	g.must(g.commands.Encode(qmpArgs{"execute": command, "arguments": args}))
	for g.answers.Scan() {
		var answer struct{ Return, Error any }
		switch err := json.Unmarshal(g.answers.Bytes(), &answer); {
		case err != nil:
			printed += g.answers.Text()
		case answer.Error != nil:
			g.t.Fatalf("QEMU: %s: %v", command, answer.Error)
		case answer.Return != nil:
			return answer.Return, printed
		}
	}
	g.t.Fatalf("QEMU has ended during %s %v", command, args)
	return nil, ""
}

func (g *cachedGuest) monitor(line string) string {
	g.t.Helper()
	result, printed := g.do("human-monitor-command", qmpArgs{"command-line": line})
	return result.(string) + printed
}

// status returns the status in a query's result, or in its first element.
func (g *cachedGuest) status(query string) any {
	result, _ := g.do(query, qmpArgs{})
	if list, ok := result.([]any); ok {
		result = list[0]
	}
	return result.(qmpArgs)["status"]
}

func (g *cachedGuest) awaitStatus(query, want string) {
	g.t.Helper()
	g.must(g.node.Await(g.ctx, query+" to say "+want, func(context.Context) (bool, error) {
		got := g.status(query)
		return got == want, fmt.Errorf("it says %v", got)
	}))
}

// expectIO reads or writes a chunk, and expects output that begins with want.
func (g *cachedGuest) expectIO(verb string, chunk int, want string) {
	g.t.Helper()
	line := fmt.Sprintf(`qemu-io -d disk "%s -P %d %d %d"`, verb, g.chunks[chunk], chunk*chunkBytes, chunkBytes)
	if got := g.monitor(line); !strings.HasPrefix(got, want) {
		g.t.Fatalf("%s: %q, want %q", line, got, want)
	}
}

// write fills chunks with new data, and does not flush.
func (g *cachedGuest) write(chunks ...int) {
	g.t.Helper()
	for _, chunk := range chunks {
		g.writes++
		g.chunks[chunk] = g.writes
		g.expectIO("write", chunk, "wrote ")
	}
}

func (g *cachedGuest) firstHole() int { return slices.Index(g.chunks, 0) }

func (g *cachedGuest) readAll() {
	g.t.Helper()
	for chunk := range g.chunks {
		g.expectIO("read", chunk, fmt.Sprint("read ", chunkBytes))
	}
}

// beginFlush sends ATA's FLUSH CACHE, because werror applies only to the requests of a device.
func (g *cachedGuest) beginFlush() { g.monitor("o /b 0x1f7 0xe7") }

func (g *cachedGuest) flushState() (busy, failed bool) {
	var port, status int
	_, err := fmt.Sscanf(g.monitor("i /b 0x1f7"), "portb[%v] = %v", &port, &status)
	g.must(err)
	return status&0x80 != 0, status&1 != 0
}

// awaitFlush resumes the machine if a full volume has paused it.
func (g *cachedGuest) awaitFlush(wantFailure bool) {
	g.t.Helper()
	g.must(g.node.Await(g.ctx, "the end of a FLUSH", func(context.Context) (bool, error) {
		g.do("cont", qmpArgs{})
		busy, _ := g.flushState()
		return !busy, nil
	}))
	if _, failed := g.flushState(); failed != wantFailure {
		g.t.Fatalf("the FLUSH has failed: %t, want %t", failed, wantFailure)
	}
}
