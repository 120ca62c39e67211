# shellcheck shell=bash
# Mirrors of md, LVM and btrfs share two disks. After one disk has failed, each is reported as degraded.

mirrors=(mirror-md mirror-lvm mirror-btrfs)

# create_mirrors DISK DISK
create_mirrors() {
  md_mirror /dev/md2 "$(partition "$1" 1)" "$(partition "$2" 1)"
  mount_ext4 mirror-md /dev/md2

  modprobe dm_raid
  vgcreate -qq mirror "${1}2" "${2}2"
  lvcreate -qq --yes --type raid1 --mirrors 1 --nosync --size 1500M --name data mirror
  mount_ext4 mirror-lvm /dev/mirror/data

  mount_btrfs mirror-btrfs raid1 "${1}3" "${2}3"
}

# remove_second_disk DISK DISK: LVM and btrfs are activated without it, as after a reboot.
remove_second_disk() {
  mdadm /dev/md2 --fail "${2}1"
  umount /mnt/mirror-{lvm,btrfs}
  vgchange -qq --activate n mirror
  btrfs device scan --forget

  echo 1 >"/sys/block/${2#/dev/}/device/delete"

  vgchange -qq --activate y --activationmode degraded mirror
  mount_ext4 mirror-lvm /dev/mirror/data
  mount -o degraded "${1}3" /mnt/mirror-btrfs
}

main() {
  local members mirror
  members=("$(scsi surviving)" "$(scsi failing)")

  create_mirrors "${members[@]}"
  for mirror in "${mirrors[@]}"; do
    capture findings.txt findings "/mnt/$mirror"
    check "$mirror is healthy" lacks findings.txt '\[degraded-raid\]'
  done

  remove_second_disk "${members[@]}"
  for mirror in "${mirrors[@]}"; do
    capture findings.txt findings "/mnt/$mirror"
    check "$mirror is degraded" contains findings.txt '\[degraded-raid\]'

    serve "/mnt/$mirror/data" log.measure=false
    stop_server
    check "the server warns on $mirror" grep -E 'WARN.*(degraded|missing)' server.log
  done

  capture disks.txt disks /mnt/mirror-md --rounds 2 --log-io auto --log-sync auto
  check "disks warns" contains disks.txt 'degraded|is missing'
}
