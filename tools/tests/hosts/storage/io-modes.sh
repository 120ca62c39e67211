# shellcheck shell=bash
# The default is io_uring with direct I/O, and the other modes and ways to wait for the ring work, too.

# check_mode EXPECTED [KEY=VALUE...]
check_mode() {
  local directory
  directory=$(mktemp -d --tmpdir=/mnt/part-ext4)
  serve "$directory" log.measure=false "${@:2}"
  create_nodes 30
  kill_server
  check "the mode is $1 with [${*:2}]" contains server.log "log mode $1"

  launch
  check "it keeps the writes" has_node /n30
  stop_server
}

main() {
  uname --kernel-release --kernel-version
  mount_stacks part-ext4

  check_mode 'uring-direct / dsync'
  check_mode 'uring-direct / dsync' cpu.busyPollUs=50
  check_mode 'uring-direct / dsync' log.groupCommitDelayUs=500 coreThreads=2
  check_mode 'uring-direct / fsync' log.io=uring-direct log.sync=fsync
  check_mode 'uring-buffered / fdatasync' log.io=uring-buffered log.sync=fdatasync
  check_mode 'pwrite / dsync' log.io=pwrite log.sync=dsync

  # RHEL 9 disables io_uring in this way. Of the guest's kernels, only 6.12 has the sysctl.
  if [[ $(uname -r) == 6.12.* ]]; then
    sysctl kernel.io_uring_disabled=2
    check_mode 'pwrite / dsync'
    check "the server names the sysctl" contains server.log 'kernel.io_uring_disabled is 2'
    sysctl kernel.io_uring_disabled=0
  fi
}
