# shellcheck shell=bash
# The default block size must not send commits through an io_uring worker thread, as 512 bytes do on ext4 in Linux 6.1.

tracing=/sys/kernel/tracing
declare -A handoffs

# count_handoffs STACK KEY=VALUE: counts the operations that go to a worker during 100 commits.
count_handoffs() {
  local count
  serve "$(mktemp -d --tmpdir="/mnt/$1")" log.measure=false preAllocSize=2048 coreThreads=1 "$2"
  : >"$tracing/trace"
  create_nodes 100
  count=$(grep -c io_uring_queue_async_work "$tracing/trace" || true)
  stop_server

  echo "$1 with $2: $count operations in workers"
  handoffs["$1 $2"]=$count
}

main() {
  local stack size
  mount_stacks part-ext4 part-xfs

  echo 1 >"$tracing/events/io_uring/io_uring_queue_async_work/enable"
  count_handoffs part-ext4 log.sync=fdatasync
  for stack in part-ext4 part-xfs; do
    for size in auto 4096; do
      count_handoffs "$stack" "log.blockBytes=$size"
    done
  done
  echo 0 >"$tracing/events/io_uring/enable"

  check "the trace shows syncs, which always need a worker" test "${handoffs[part-ext4 log.sync=fdatasync]}" -ge 100
  local baseline=${handoffs[part-ext4 log.blockBytes=4096]}
  check "the default needs no more workers" test "${handoffs[part-ext4 log.blockBytes=auto]}" -le $((baseline + 30))
}
