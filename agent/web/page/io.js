// Combines the reads and writes of a guest or of the cluster (load.IO).

export const iops = (io) => io.reads_per_sec + io.writes_per_sec;
export const bytesPerSec = (io) => io.read_bytes_per_sec + io.write_bytes_per_sec;
export const latencyMs = (io) => (io.read_ms * io.reads_per_sec + io.write_ms * io.writes_per_sec) / (iops(io) || 1);
