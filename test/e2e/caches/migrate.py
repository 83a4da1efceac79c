"""migrate.py A B: moves a guest live, whose disk is the qcow2 image at A, and at B for the target, and looks
whether the target reads what was written last. The guests have no processor: QEMU itself writes and reads."""
import json
import socket
import subprocess
import sys
import time

BYTES = 3 << 20


class Machine:
    """A QEMU that has the image open, as a guest with cache=writeback has."""

    def __init__(self, name, image, *args):
        path = f"/tmp/{name}.qmp"
        server = socket.socket(socket.AF_UNIX)
        server.bind(path)
        server.listen()
        server.settimeout(30)
        # Without locks, as Proxmox' QEMU has it: a lock would make the kernel ask for the file's attributes.
        file = {"driver": "file", "filename": image, "locking": "off"}
        disk = {"driver": "qcow2", "node-name": "disk", "file": file}
        # What qemu-io finds is printed by QEMU itself, at its end.
        self.process = subprocess.Popen(
            ["qemu-system-x86_64", "-M", "none", "-nodefaults", "-display", "none", "-blockdev", json.dumps(disk),
             "-qmp", f"unix:{path}", *args], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.lines = server.accept()[0].makefile("rw")
        self.lines.readline()  # the greeting
        self.ask("qmp_capabilities")

    def ask(self, command, **arguments):
        print(json.dumps({"execute": command, "arguments": arguments}), file=self.lines, flush=True)
        while True:
            answer = json.loads(self.lines.readline())
            if "error" in answer:
                sys.exit(f"{command}: {answer['error']['desc']}")
            if "return" in answer:
                return answer["return"]

    def io(self, command):
        self.ask("human-monitor-command", **{"command-line": f'qemu-io disk "{command}"'})

    def until(self, command, want):
        for _ in range(300):
            status = self.ask(command).get("status")
            if status == want:
                return
            time.sleep(0.1)
        sys.exit(f"{command}: {status} after 30 s, not {want}")

    def end(self):
        self.ask("quit")
        return self.process.communicate(timeout=30)[0]


target = Machine("target", sys.argv[2], "-incoming", "unix:/tmp/migration")
source = Machine("source", sys.argv[1])
source.io(f"write -P 7 1M {BYTES}")
source.ask("migrate", uri="unix:/tmp/migration")
source.until("query-migrate", "completed")
target.until("query-status", "running")
target.io(f"read -P 7 1M {BYTES}")
wrote, read = source.end(), target.end()
good = f"wrote {BYTES}/{BYTES}" in wrote and f"read {BYTES}/{BYTES}" in read and "failed" not in read
sys.exit(0 if good else f"source: {wrote} target: {read}")
