#!/bin/sh
# Measures docs/sample-report.html again, in the current directory, as root: a disk, three file systems in files on it, memory, and
# Apache ZooKeeper, whose jars are in the directory that is the first argument. The disk needs 12 GB, and nothing else should use it.
set -e
truncate -s 3G ext4.img ext4-no-journal.img xfs.img
mkfs.ext4 -q ext4.img
mkfs.ext4 -q -O ^has_journal ext4-no-journal.img
mkfs.xfs -q xfs.img
mkdir disk ext4 ext4-no-journal xfs memory
trap 'umount ext4 ext4-no-journal xfs memory' EXIT
for name in ext4 ext4-no-journal xfs; do mount -o loop $name.img $name; done
mount -t tmpfs -o size=2G tmpfs memory
corral-bench disks --log-dir disk --log-dir ext4 --log-dir ext4-no-journal --log-dir xfs --log-dir memory \
  --log-io uring-direct,pwrite --log-sync dsync --load 1x1,16x64,2000/s --rounds 8 --duration 400ms --warmup 100ms \
  --peer apache="$1" --html sample-report.html --json sample-report.json
