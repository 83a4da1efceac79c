"""rewrite.py A B COUNT: writes the same block of a file through A COUNT times and looks each time, through
a file that is open at B all the while, whether it is there."""
import os
import sys

a = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
os.pwrite(a, bytes(4096), 0)
os.fsync(a)
b = os.open(sys.argv[2], os.O_RDONLY)
os.pread(b, 4096, 0)
stale = 0
for i in range(int(sys.argv[3])):
    block = i.to_bytes(4, "big") * 1024
    os.pwrite(a, block, 0)
    os.fsync(a)
    stale += os.pread(b, 4096, 0) != block
sys.exit(f"{stale} of {sys.argv[3]} reads were stale" if stale else 0)
