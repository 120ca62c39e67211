# shellcheck shell=bash
# On every stack, a server keeps its writes after SIGKILL, and does not repeat the benchmark of its disk.

main() {
  local stack
  for stack in 4kn part-ext4 part-xfs ns1 md lv-xfs crypt btrfs 16k; do
    mount_stacks "$stack"
    serve "/mnt/$stack/restart"
    create_nodes 10
    kill_server
    grep -E 'WARN|ERROR|log mode' server.log

    check "$stack counts as durable" lacks server.log 'not durable|write-through'
    if [ "$stack" = 16k ]; then
      check "the log has the size of the physical blocks" grep -q 'blocks of 16384 B: the default' server.log
      check "the server warns that ext4 does not align them" grep -q 'WARN.*16384 B, but the file system' server.log
    fi

    serve "/mnt/$stack/restart"
    check "$stack keeps the writes" has_node /n10
    check "$stack is not benchmarked again" lacks server.log 'measured the'
    stop_server
  done
}
