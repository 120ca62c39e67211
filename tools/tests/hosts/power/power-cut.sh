# shellcheck shell=bash
# The power fails while clients write. Every acknowledged write must survive, except on the controls, which show that
# the test detects a missing sync or flush. Each server has its own disk, so that it cannot profit from other flushes.

# A snapshot, a new log segment and the high-water mark, which is recorded every 30 ticks, all flush the disk. Just before the
# cut, that would save the writes of a control that does not sync.
no_flushes='log.sync=none snapCount=1000000 preAllocSize=65536 tickTime=120000'

# The stack, the expected result, and the settings.
servers=(
  'cut-scsi1  kept log.io=uring-direct log.sync=dsync'
  'cut-fua1   kept log.io=uring-direct log.sync=dsync'
  'cut-layers kept log.io=uring-direct log.sync=dsync'
  'cut-xfs    kept log.io=uring-direct log.sync=fdatasync'
  'cut-scsi2  kept log.io=pwrite log.sync=fdatasync'
  'cut-scsi3  kept log.io=pwrite log.sync=dsync'
  'cut-fua2   kept log.io=pwrite log.sync=dsync'
  'cut-nvme1  kept log.io=uring-direct log.sync=fdatasync'
  'cut-nvme2  lost log.io=uring-direct log.sync=fdatasync'
  "cut-scsi4  lost log.io=uring-direct $no_flushes"
  "cut-scsi5  lost log.io=pwrite $no_flushes"
)

# The clients record their replies on the host, which the power cut does not affect.
replies=/share/replies

# start_client STACK PREFIX
start_client() {
  seq -f "create /$2%g $(printf %03000d 0)" 99999 | cli >"$replies/$1.$2" 2>&1 &
}

acknowledged() { sed -n 's|^Created /||p' "$replies/$1".* | sort -u; }

# This many writes fill more than one segment, and cause several snapshots.
has_enough_writes() { awk '/^Created/ { count++ } END { exit count < 350 }' "$replies/$1".*; }

main() {
  local index fields prefix stack stacks=("${servers[@]%% *}")
  mkdir -p "$replies"
  mount_stacks "${stacks[@]}"
  # A periodic commit of the journal would flush the disk, too.
  mount -o remount,commit=3600 /mnt/cut-scsi4
  mount -o remount,commit=3600 /mnt/cut-scsi5
  sync
  set_write_cache "$(nvme cut-nvme2)" 'write through'

  for index in "${!servers[@]}"; do
    read -ra fields <<<"${servers[index]}"
    port=$((2200 + index)) serve "/mnt/${fields[0]}/data" coreThreads=2 snapCount=100 "${fields[@]:2}"
    mv server.log "${fields[0]}.log"
  done

  for index in "${!stacks[@]}"; do
    for prefix in a b c; do
      port=$((2200 + index)) start_client "${stacks[index]}" "$prefix"
    done
  done

  for stack in "${stacks[@]}"; do
    eventually has_enough_writes "$stack"
  done
}

# list_nodes STACK: writes the names of the recovered nodes to found.txt.
list_nodes() {
  local status=0
  : >found.txt
  serve "/mnt/$1/data" log.measure=false || status=$?

  # With status 3, the server refuses corrupt or incomplete data, so all writes count as lost.
  [ "$status" != 3 ] || return 0
  [ "$status" = 0 ]

  cli ls / >listing.txt
  stop_server
  grep -E 'WARN|ERROR' server.log || true
  tr -s '[], ' '\n' <listing.txt | sort >found.txt
}

after_power_cut() {
  local server stack expected settings lost
  for server in "${servers[@]}"; do
    read -r stack expected settings <<<"$server"
    mount_stacks "$stack"
    list_nodes "$stack"
    acknowledged "$stack" >acknowledged.txt
    lost=$(comm -23 acknowledged.txt found.txt | wc -l)

    echo "$stack with $settings: $(wc -l <acknowledged.txt) acknowledged, $lost lost"
    test -s acknowledged.txt
    if [ "$expected" = kept ]; then
      check "$stack keeps all writes" test "$lost" = 0
    else
      check "the control $stack loses writes" test "$lost" -gt 0
    fi
  done
}
