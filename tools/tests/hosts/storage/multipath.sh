# shellcheck shell=bash
# `doctor` sees other I/O on a multipath NVMe drive, although older kernels count it only for the hidden paths.

main() {
  mount_stacks ns1 ns2

  # `doctor` samples other writers before its own measurements.
  timeout 15 sh -c 'while dd if=/dev/zero of=/mnt/ns1/noise bs=4k count=20000 oflag=direct status=none; do :; done' &
  eventually test -s /mnt/ns1/noise

  # The exit status depends on the speed of the emulated disk.
  capture doctor.txt corral-bench doctor /mnt/ns1 /mnt/ns2 || true
  wait

  check "doctor reports the other writer" contains doctor.txt 'other processes write'
  check "doctor reports the shared drive" contains doctor.txt 'on one disk'
}
