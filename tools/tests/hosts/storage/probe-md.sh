# shellcheck shell=bash
# md always advertises FUA, but has to flush members that lack it.

main() {
  mount_stacks md part-ext4

  capture probe.txt corral-bench probe --quick /mnt/md
  check "probe reports the cost of a flush" contains probe.txt 'a flush takes|syncing a direct write costs'
  check "probe does not promise FUA on md" lacks probe.txt 'the device has FUA'

  capture probe.txt corral-bench probe --quick /mnt/part-ext4
  check "probe reports FUA on NVMe" contains probe.txt 'the device has FUA'
}
