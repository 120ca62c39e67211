#!/bin/sh
# Measures docs/sample-report.html and the README's sample again, in the current directory, as root. It compares two network block
# devices that add 1 ms and 3 ms to each write, like two classes of cloud volumes. It needs nbdkit, nbdfuse and an idle machine.
set -e
trap 'umount --lazy fast fast.fuse slow slow.fuse' EXIT

# usage: make_volume DIR DELAY
make_volume() {
  mkdir "$1" "$1.fuse"
  nbdkit --exit-with-parent -U "$1.socket" --filter=delay memory 3G delay-write="$2" &
  until [ -S "$1.socket" ]; do kill -0 $!; sleep 1; done
  nbdfuse --connections=16 "$1.fuse/disk" --unix "$1.socket" &
  until [ -e "$1.fuse/disk" ]; do kill -0 $!; sleep 1; done

  mkfs.ext4 -q -J size=16 -E nodiscard,lazy_itable_init=0 -T largefile4 "$1.fuse/disk"
  device=$(losetup --find --show --direct-io=on "$1.fuse/disk")
  mount -o noinit_itable "$device" "$1"
  losetup --detach "$device"
}

make_volume fast 1ms
make_volume slow 3ms
corral-bench disks fast slow --load 20000/s --p99 10ms --html sample-report.html
