# shellcheck shell=bash
# All programs warn of a disk whose cache is on while the kernel sends no flushes. power/power-cut shows the data loss.

# check_warnings STACK DEVICE
check_warnings() {
  set_write_cache "$2" 'write through'

  capture findings.txt findings "/mnt/$1"
  check "$1 has the finding" grep -q '^\[ignored-cache\].*write-through' findings.txt

  serve "/mnt/$1/ignored-cache"
  stop_server
  cat server.log
  check "the server warns on $1" contains server.log 'not durable'

  if [ "$1" = 16k ]; then
    capture disks.txt disks "/mnt/$1" --rounds 2 --log-io auto --log-sync auto
    check "disks does not recommend $1" lacks disks.txt 'dataDir='
    check "disks warns on $1" contains disks.txt 'not durable'

    check "disks names the cause" contains disks.txt 'write.through'
    check "the server names the cause" contains server.log 'write.through'
  fi

  set_write_cache "$2" 'write back'
}

main() {
  mount_stacks 16k part-ext4 lv-ext4
  check_warnings 16k "$(scsi scsi-16k)"
  check_warnings part-ext4 "$(nvme nvme-512)"
  check_warnings lv-ext4 /dev/vg/ext4
}
