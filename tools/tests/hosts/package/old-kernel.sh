# shellcheck shell=bash
# A seccomp filter imitates a kernel whose io_uring is too old. The programs name the cause and use pwrite.

filter='SystemCallFilter=~io_uring_setup:EINVAL'

main() {
  install_package
  mount_stacks part-xfs

  mkdir /etc/systemd/system/corral.service.d
  printf '%s\n' '[Service]' SystemCallFilter= "$filter" >/etc/systemd/system/corral.service.d/filter.conf
  echo log.measure=false >>/etc/corral/zoo.cfg
  systemctl daemon-reload
  systemctl start corral
  create_nodes 1
  capture server.log service_log
  systemctl stop corral

  check "the server names the cause" grep -q 'io_uring.*too old' server.log
  check "the server uses pwrite" contains server.log 'log mode pwrite / dsync'

  capture disks.txt systemd-run --quiet --pipe --wait --property "$filter" \
    corral-bench disks /mnt/part-xfs --verbose --no-html --rounds 1 --duration 300ms --load 1x1 -o preAllocSize=1024
  check "disks names the cause" contains disks.txt 'too old'
  check "disks has no failed cells" lacks disks.txt 'failed|could not be measured'
}
