# shellcheck shell=bash
# `corral-bench powercut` tells a sound disk from one whose flushes are turned off.

sound=/mnt/cut-scsi1/powercut
unflushed=/mnt/cut-scsi2/powercut
notes=/share/notes

completed_writes() { awk '{ print $5 }' "/sys/block/${1#/dev/}/stat"; }

has_completed() { [ "$(completed_writes "$1")" -ge "$2" ]; }

# await_writes DISK: waits for far more writes than the preparation of the files takes.
await_writes() { eventually has_completed "$1" $(($(completed_writes "$1") + 3000)); }

main() {
  local disk
  disk=$(scsi cut-scsi2)
  mount_stacks cut-scsi1 cut-scsi2
  mkdir "$sound" "$unflushed"
  sync

  corral-bench powercut --listen 127.0.0.1:7000 --notes "$notes" &
  eventually is_listening 7000
  corral-bench powercut "$sound" "$unflushed" --size 8 --witness 127.0.0.1:7000 &
  await_writes "$disk"

  set_write_cache "$disk" 'write through'
  await_writes "$disk"
}

after_power_cut() {
  mount_stacks cut-scsi1 cut-scsi2
  check "the sound disk passes" corral-bench powercut "$sound" --verify --notes "$notes"
  check "the unflushed disk fails" exits_with 1 corral-bench powercut "$unflushed" --verify --notes "$notes"
}
