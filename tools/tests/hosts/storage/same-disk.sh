# shellcheck shell=bash
# `disks` warns when it compares a drive with itself.

compare() { capture disks.txt disks "/mnt/$1" "/mnt/$2" --rounds 1 -o log.measure=false; }

main() {
  mount_stacks part-ext4 part-xfs lv-xfs lv-ext4 ns1 ns2
  mkdir /mnt/part-ext4/subdirectory

  compare part-ext4 part-ext4/subdirectory
  check "two directories share a drive" contains disks.txt 'same disk, '

  compare part-ext4 part-xfs
  check "two partitions share a drive" contains disks.txt 'same disk, '

  compare lv-xfs lv-ext4
  check "two logical volumes share a drive" contains disks.txt 'same disk, '

  compare ns1 ns2
  check "two namespaces share a drive" contains disks.txt 'same disk, '

  compare part-ext4 ns1
  check "two drives of one model are distinct" lacks disks.txt 'same disk, '
}
