# shellcheck shell=bash
# CPUs 4 and 5 are the two threads of one core, on the NUMA node of the log's disk.

# Prints the name and the CPUs of each of the server's threads.
affinities() {
  awk '$1 == "Name:" { name = $2 } $1 == "Cpus_allowed_list:" { print name, $2 }' "/proc/${server_pid:?}"/task/*/status
}

# exec_on_cpu_0 COMMAND...: confines a command with a cpuset, as systemd's AllowedCPUs=0 does.
exec_on_cpu_0() {
  mount -t cgroup2 none /sys/fs/cgroup
  echo +cpuset >/sys/fs/cgroup/cgroup.subtree_control
  mkdir /sys/fs/cgroup/confined
  echo 0 >/sys/fs/cgroup/confined/cpuset.cpus
  echo "$BASHPID" >/sys/fs/cgroup/confined/cgroup.procs
  exec "$@"
}

main() {
  local directory=/mnt/part-ext4/pinning
  mount_stacks part-ext4

  serve "$directory" cpu.pin=4-5 memory.lock=true log.io=uring-direct log.sync=fdatasync
  create_nodes 30
  capture threads.txt affinities
  stop_server
  cat server.log

  check "the server mentions the shared core" contains server.log 'sibling|physical core|SMT'
  check "core-0 is pinned" grep -qx 'core-0 4' threads.txt
  check "core-1 is pinned" grep -qx 'core-1 5' threads.txt
  check "io_uring's workers avoid the pinned CPUs" \
    test "$(awk '/^iou-wrk/ { print $2 }' threads.txt | sort -u)" = 0-3,6-7

  serve "$directory" cpu.pin=0,2
  stop_server
  check "the server recommends the disk's node" grep 'from 4-7' server.log

  configure "$directory" cpu.pin=4
  launch exec_on_cpu_0
  stop_server
  cat server.log
  check "the server warns that it cannot pin" grep -q 'WARN.*pin' server.log
  check "the server recommends no CPU that it may not use" lacks server.log 'from 4-7'
}
