// Package filesystems is the conformance test: real agents on each file system that trinas supports. ext4, XFS and btrfs are on loop
// devices, which needs root. ZFS is in an emulated machine (make zfs-test), because few kernels have it.
package filesystems
