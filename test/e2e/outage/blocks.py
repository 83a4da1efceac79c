"""blocks.py FOLDER BLOCKS: once /tmp/go is there, writes 1, 2 and 3 to each block of FOLDER/disk, all blocks at once and past
the page cache, and removes FOLDER/gone. Ends with status 0 when all has gone well."""
import mmap, os, sys, threading, time

folder, blocks = sys.argv[1], int(sys.argv[2])
disk = os.open(folder + "/disk", os.O_WRONLY | os.O_DIRECT)
os.stat(folder + "/gone")
errors = []


def attempt(what, do, *args):
    try:
        do(*args)
    except OSError as e:
        errors.append(f"{what}: {e}")


def write(block):
    page = mmap.mmap(-1, 4096)  # aligned, as O_DIRECT wants it
    for value in b"123":
        page[:] = bytes([value]) * 4096
        os.pwritev(disk, [page], block * 4096)


threading.stack_size(128 << 10)
threads = [threading.Thread(target=attempt, args=(f"block {i}", write, i)) for i in range(blocks)]
threads.append(threading.Thread(target=attempt, args=("remove", os.unlink, folder + "/gone")))
print("ready", flush=True)
while not os.path.exists("/tmp/go"):
    time.sleep(0.1)
for t in reversed(threads):
    t.start()
for t in threads:
    t.join()
sys.exit("; ".join(errors[:5]) or 0)
