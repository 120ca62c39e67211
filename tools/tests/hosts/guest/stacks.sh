# shellcheck shell=bash
# The storage stacks, on the disks that ../machine.sh attaches.

# scsi SERIAL: prints a disk's device. Names such as sda change with every boot.
scsi() {
  local path
  path=$(eventually find_scsi "$1")
  path=${path#/sys/block/}
  echo "/dev/${path%%/*}"
}

find_scsi() { grep -las "$1\$" /sys/block/sd*/device/vpd_pg80; }

# nvme SERIAL [NAMESPACE]
nvme() { eventually find_nvme "$1" "${2:-1}"; }

find_nvme() {
  local disk
  for disk in /sys/block/nvme?n?; do
    if [[ $(<"$disk/device/serial") == "$1 "* && $(<"$disk/nsid") == "$2" ]]; then
      echo "/dev/${disk##*/}"
      return 0
    fi
  done
  return 1
}

# set_write_cache DEVICE MODE: "write through" stops the kernel's flushes, but leaves the drive's cache on.
set_write_cache() { echo "$2" >"/sys/block/$(lsblk -ndo KNAME "$1")/queue/write_cache"; }

is_blank() { [ -z "$(blkid --probe -o value -s TYPE -s PTTYPE "$1" || true)" ]; }

# partition DISK NUMBER: prints one of a disk's three partitions, which it creates if necessary.
partition() {
  if is_blank "$1"; then
    printf '%s\n' 'label: gpt' ,2G ,2G , | sfdisk --quiet --lock "$1" >&2
    [ ! -d /run/udev ] || udevadm settle
  fi

  case $1 in
  /dev/nvme*) echo "${1}p$2" ;;
  *) echo "$1$2" ;;
  esac
}

# md_mirror ARRAY DEVICE DEVICE [OPTION...]
md_mirror() {
  if is_blank "$2"; then
    mdadm --quiet --create "$1" --run --level=1 --raid-devices=2 --assume-clean "${@:2}"
  else
    # The resynchronization after a power cut would otherwise take all of the CPU.
    echo 1000 >/proc/sys/dev/raid/speed_limit_max
    mdadm --quiet --assemble "$1" "$2" "$3"
  fi
}

# volume DEVICE GROUP NAME
volume() {
  if is_blank "$1"; then
    vgcreate -qq "$2" "$1"
  else
    vgchange -qq --activate y "$2"
  fi
  [ -e "/dev/$2/$3" ] || lvcreate -qq --yes --size 1500M --name "$3" "$2"
}

# encrypt DEVICE NAME: it uses the null cipher, because emulated AES is slow.
encrypt() { cryptsetup open --batch-mode --type plain --cipher cipher_null-ecb --key-file /dev/zero "$1" "$2"; }

# mount_ext4 NAME DEVICE
mount_ext4() {
  if is_blank "$2"; then
    mkfs.ext4 -q -b 4096 -E lazy_journal_init,nodiscard "$2"
  fi
  mount --mkdir -o noinit_itable "$2" "/mnt/$1"
}

# mount_xfs NAME DEVICE
mount_xfs() {
  if is_blank "$2"; then
    mkfs.xfs -q -K -s "size=$(blockdev --getss "$2")" "$2"
  fi
  mount --mkdir "$2" "/mnt/$1"
}

# mount_btrfs NAME PROFILE DEVICE DEVICE
mount_btrfs() {
  modprobe btrfs
  mkfs.btrfs --data "$2" --metadata "$2" "$3" "$4" >/dev/null
  mount --mkdir "$3" "/mnt/$1"
}

# mount_stacks NAME...: mounts each stack at /mnt/NAME, and creates it on first use.
mount_stacks() {
  local name
  for name; do
    if ! mountpoint -q "/mnt/$name"; then
      mount_stack "$name"
    fi
  done
}

mount_stack() {
  case $1 in
  4kn) mount_xfs "$1" "$(nvme nvme-4kn)" ;;
  part-ext4) mount_ext4 "$1" "$(partition "$(nvme nvme-512)" 1)" ;;
  part-xfs) mount_xfs "$1" "$(partition "$(nvme nvme-512)" 2)" ;;
  ns1 | ns2) mount_ext4 "$1" "$(nvme multipath "${1#ns}")" ;;
  16k) mount_ext4 "$1" "$(partition "$(scsi scsi-16k)" 2)" ;;
  btrfs) mount_btrfs "$1" raid1 "$(partition "$(scsi btrfs)" 1)" "$(partition "$(scsi scsi-16k)" 1)" ;;
  btrfs-single) mount_btrfs "$1" single "$(partition "$(scsi btrfs)" 3)" "$(partition "$(scsi scsi-16k)" 3)" ;;
  md)
    md_mirror /dev/md0 "$(scsi md-a)" "$(scsi md-b)" --bitmap=internal
    mount_ext4 "$1" /dev/md0
    ;;
  lv-ext4)
    volume "$(scsi lvm)" vg ext4
    mount_ext4 "$1" /dev/vg/ext4
    ;;
  lv-xfs)
    volume "$(scsi lvm)" vg xfs
    mount_xfs "$1" /dev/vg/xfs
    ;;
  crypt)
    volume "$(scsi lvm)" vg crypt
    encrypt /dev/vg/crypt crypt
    mount_ext4 "$1" /dev/mapper/crypt
    ;;
  cut-layers)
    md_mirror /dev/md1 "$(scsi cut-layers-a)" "$(scsi cut-layers-b)"
    volume /dev/md1 layers data
    encrypt /dev/layers/data cut-layers
    mount_xfs "$1" /dev/mapper/cut-layers
    ;;
  cut-xfs) mount_xfs "$1" "$(scsi "$1")" ;;
  cut-nvme*) mount_ext4 "$1" "$(nvme "$1")" ;;
  cut-*) mount_ext4 "$1" "$(scsi "$1")" ;;
  *)
    echo "there is no stack '$1'; add it to stacks.sh" >&2
    return 1
    ;;
  esac
}
