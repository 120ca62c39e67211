#!/bin/sh
# Measures docs/sample-report.html and the README's sample again, in the current directory, as root. It compares the local disk with a
# network block device that adds 1 ms to each write, like a cloud volume. It needs nbdkit, nbdfuse and an idle machine.
set -e
mkdir local network fuse
truncate -s 3G image
nbdkit --exit-with-parent -U socket --filter=delay file image delay-write=1ms &
until [ -S socket ]; do kill -0 $!; sleep 1; done
nbdfuse fuse/disk --unix socket &
until [ -e fuse/disk ]; do kill -0 $!; sleep 1; done
trap 'umount --lazy network fuse' EXIT

mkfs.ext4 -q -E nodiscard,lazy_journal_init=1 -T largefile4 fuse/disk
device=$(losetup --find --show --direct-io=on fuse/disk)
mount -o noinit_itable "$device" network
losetup --detach "$device"
corral-bench disks local network --html sample-report.html --json sample-report.json
