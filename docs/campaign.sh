#!/usr/bin/env bash
# usage: docs/campaign.sh JARS [DIR]
#
# Compares Corral with Apache ZooKeeper on every workload of `corral-bench load`, in alternating rounds: first on the flat tree, and
# then on a deep tree of a million keys. A secured installation follows, and then five and three members with clients on all of them. It
# also compares the p99 at an equal rate, the memory, the restart time, and a crash and a freeze of the leader. It compares Corral's
# writes with the disk's floor, and its writes and the freeze with etcd.
#
# It rewrites the tables in docs/internals/performance.md and the chart docs/campaign.svg, and takes about 65 minutes.
# Nothing else should run meanwhile. It needs Java, jq, OpenSSL 3, etcd with etcdctl, and nghttp2's h2load.
#
# JARS is the directory with the jars of a ZooKeeper release. Both servers keep their data below DIR (default: target), which must
# be on the disk to measure and have 20 GB free. The programs are taken from target/release, or from $BIN;
# $BUILD must then say how they were built.
set -euo pipefail
docs=$(cd "$(dirname "$0")" && pwd)
bin=${BIN:-$docs/../target/release}
jars=${1:?usage: docs/campaign.sh JARS [DIR]}
commit=$(git -C "$docs" describe --always)
rounds=5
# Both servers must sustain this rate easily, even on a slow machine.
equal_rate=2000
failover_clients=10
flat=("set 1 1" "set 16 64")
for workload in set get mixed multi list create sequential ephemeral watch queue; do flat+=("$workload 16 16"); done
deep=("set 8 64" "multi 8 64" "get 8 64" "list 8 64" "production 8 64")
three_members=("set 3 1" "set 9 64" "multi 9 64" "production 9 64")
five_members=("set 5 1" "set 10 64" "multi 10 64" "production 10 64")

fail() {
  echo "campaign.sh: $*" >&2
  exit 1
}
[ -x "$bin/corral-bench" ] || fail "$bin has no corral-bench; run cargo build --release"
[[ -z ${BIN:-} || -n ${BUILD:-} ]] || fail "set BUILD to the command that built the programs in $BIN"
for program in java jq openssl etcd etcdctl h2load; do
  command -v "$program" >/dev/null || fail "$program is missing; install it"
done
compgen -G "$jars/zookeeper-*.jar" >/dev/null || fail "$jars has no zookeeper-*.jar; name the folder lib of a release"

work=$(realpath "$(mktemp -d "${2:-$docs/../target}/campaign.XXXXXX")")
declare -A port=([ZooKeeper]=21810 [Corral]=21820) hosts slot
pids=()
settings=()
client_options=()
stop() {
  kill "${pids[@]}" 2>/dev/null || true
  wait
  pids=()
  slot=()
  settings=()
  client_options=()
  rm -rf "$work"/*/data
}
trap stop EXIT

# Some logging libraries default to DEBUG, which costs most of ZooKeeper's throughput.
echo '<configuration><root level="WARN"/></configuration>' >"$work/logback.xml"

# A ZooKeeper that is starting may neither answer nor close the connection.
srvr() { (exec 3<>"/dev/tcp/127.0.0.1/$1" && echo srvr >&3 && timeout 0.5 cat <&3) 2>/dev/null; }

# usage: start_member SERVER ID MEMBERS
start_member() {
  local dir=$work/$1-$2 base=${port[$1]} other
  mkdir -p "$dir/data"
  # Both purge old files, so that the disk does not fill up. ZooKeeper does that only once an hour.
  printf '%s\n' tickTime=2000 maxClientCnxns=0 admin.enableServer=false '4lw.commands.whitelist=*' clientPortAddress=127.0.0.1 \
    autopurge.purgeInterval=1 initLimit=30 syncLimit=30 "clientPort=$((base + $2))" "dataDir=$dir/data" \
    "${settings[@]//@PORT@/$((base + 9))}" >"$dir/zoo.cfg"
  if (($3 > 1)); then
    echo "$2" >"$dir/data/myid"
    for other in $(seq "$3"); do echo "server.$other=127.0.0.1:$((base + 100 + other)):$((base + 200 + other))"; done >>"$dir/zoo.cfg"
  fi
  if [ "$1" = Corral ]; then
    "$bin/corral-server" "$dir/zoo.cfg" >"$dir/out" 2>&1 &
  else
    java -Xms2g -Xmx2g -Dorg.apache.logging.log4j.level=WARN "-Dlogback.configurationFile=$work/logback.xml" -cp "$jars/*" \
      org.apache.zookeeper.server.quorum.QuorumPeerMain "$dir/zoo.cfg" >"$dir/out" 2>&1 &
  fi
  # A restarted member replaces its former process.
  slot[$1-$2]=${slot[$1-$2]:-${#pids[@]}}
  pids[${slot[$1-$2]}]=$!
}

# usage: await_member SERVER ID
await_member() {
  until [[ $(srvr $((port[$1] + $2))) == *Mode:* ]]; do
    for pid in "${pids[@]}"; do kill -0 "$pid" 2>/dev/null || fail "a server did not start; see $work/*/out"; done
    sleep 0.05
  done
}

# usage: start MEMBERS
start() {
  for server in "${!port[@]}"; do
    mkdir -p "$work/$server"
    hosts[$server]=$(seq -s , -f '127.0.0.1:%.0f' $((port[$server] + 1)) $((port[$server] + $1)))
    for id in $(seq "$1"); do start_member "$server" "$id" "$1"; done
    for id in $(seq "$1"); do await_member "$server" "$id"; done
  done
}
start 1
version=$(srvr $((port[ZooKeeper] + 1)) | sed -n '1s/^[^0-9]*\([0-9.]*\).*/\1/p')

# The total and the stolen CPU time of this machine.
cpu_ticks() { awk '/^cpu / { for (i = 2; i <= 9; i++) all += $i; print all, $9 }' /proc/stat; }
read -r all_before stolen_before < <(cpu_ticks)

# Waits until all servers are idle, for a minute at most. Otherwise one server's snapshot would slow down the other's run.
settle() {
  local used=-10 before
  for _ in $(seq 300); do
    before=$used
    used=$(for pid in "${pids[@]}"; do cat "/proc/$pid/stat"; done | awk '{ ticks += $14 + $15 } END { print ticks }') ||
      fail "a server has exited; see $work/*/out"
    ((used - before > ${#pids[@]} / 2)) || return 0
    sleep 0.2
  done
}

servers_in_round() { if (($1 % 2)); then echo ZooKeeper Corral; else echo Corral ZooKeeper; fi; }

# usage: run_load SERVER LOAD REPORT OPTION...
run_load() {
  local workload connections outstanding own=() member
  read -r workload connections outstanding <<<"$2"
  [ ! -f "$docs/workloads/$workload.toml" ] || workload=$docs/workloads/$workload.toml
  for member in "${!slot[@]}"; do [[ $member != "$1"-* ]] || own+=("${pids[${slot[$member]}]}"); done

  settle
  # Exit code 3 is a run in which the load generator was the limit, and 4 one in which the server stalled for a second.
  # `compare` names such runs and leaves them out.
  "$bin/corral-bench" load --hosts "${hosts[$1]}" --workload "$workload" --connections "$connections" --outstanding "$outstanding" \
    --server-pid "$(IFS=, && echo "${own[*]}")" --warmup 500ms "${client_options[@]}" "${@:4}" --json "$3" >"$work/load.out" 2>&1 ||
    [[ $? = [34] ]] || fail "the load failed; see $work/load.out"
}

# usage: warm_up LOAD OPTION...
# Repeats a load until the JVM's rate rises by less than 5 %, eight times at most.
warm_up() {
  local best=0 rate
  run_load Corral "$1" "$work/load.json" "${@:2}"
  for _ in $(seq 8); do
    run_load ZooKeeper "$1" "$work/load.json" "${@:2}"
    rate=$(jq '.ops_per_s | floor' "$work/load.json")
    ((100 * rate > 105 * best)) || return 0
    best=$rate
  done
}

# usage: measure NUMBER OPTIONS LOAD...
# Runs all rounds of these loads. Their reports are numbered from NUMBER, which determines the order of the rows.
measure() {
  local first=$1 options loads=("${@:3}") load
  read -ra options <<<"$2"
  for load in "${loads[@]}"; do
    echo "warm-up: $load ${options[*]}" >&2
    warm_up "$load" "${options[@]}"
  done

  for round in $(seq $rounds); do
    for nth in "${!loads[@]}"; do
      echo "round $round of $rounds: ${loads[nth]} ${options[*]}" >&2
      for server in $(servers_in_round "$round"); do
        run_load "$server" "${loads[nth]}" "$work/$server/$round-$((first + nth)).json" "${options[@]}"
      done
    done
  done
}

# Starts standalone servers with TLS and an enforced quota on /secured. ZooKeeper needs Netty for TLS, so it cannot be the same process.
start_secured() {
  local name
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=CA -keyout "$work/ca.key" -out "$work/ca.pem" 2>/dev/null
  for name in server client; do
    openssl req -x509 -CA "$work/ca.pem" -CAkey "$work/ca.key" -newkey rsa:2048 -nodes -subj "/CN=$name" \
      -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -keyout "$work/$name.pem" -out "$work/$name.pem" 2>/dev/null
  done
  printf 'zookeeper.%s\n' client.secure=true "ssl.keyStore.location=$work/client.pem" "ssl.trustStore.location=$work/ca.pem" >"$work/client.cfg"

  settings=(secureClientPort=@PORT@ secureClientPortAddress=127.0.0.1 "ssl.keyStore.location=$work/server.pem"
    "ssl.trustStore.location=$work/ca.pem" serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory enforceQuota=true)
  client_options=(--client-configuration "$work/client.cfg")
  start 1

  for server in "${!port[@]}"; do
    "$bin/corral-cli" -server "${hosts[$server]}" create /secured >/dev/null
    "$bin/corral-cli" -server "${hosts[$server]}" setquota -N 10000000 /secured >/dev/null
    hosts[$server]=127.0.0.1:$((port[$server] + 9))
  done
}

etcd_url=http://127.0.0.1:21830
start_etcd() {
  local peer=http://127.0.0.1:21831
  etcd --data-dir "$work/etcd/data" --listen-client-urls "$etcd_url" --advertise-client-urls "$etcd_url" --listen-peer-urls "$peer" \
    --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" --log-level error >"$work/etcd.out" 2>&1 &
  pids+=($!)
  etcdctl --endpoints "$etcd_url" --command-timeout 30s endpoint health &>/dev/null || fail "etcd did not start; see $work/etcd.out"

  # A gRPC message of 105 bytes: a PutRequest with the key "k" and a value of 100 bytes.
  { printf '\0\0\0\0\x69\x0a\x01k\x12\x64' && head -c 100 /dev/urandom; } >"$work/put"
}

etcd_revision() { etcdctl --endpoints "$etcd_url" get k --write-out json | jq .header.revision; }

# usage: etcd_rate CONNECTIONS OUTSTANDING
# The revision counts only committed writes, whereas h2load also counts gRPC errors as successes.
etcd_rate() {
  local before
  settle
  before=$(etcd_revision)
  h2load -D 2 -c "$1" -m "$2" -d "$work/put" -H 'content-type: application/grpc' -H 'te: trailers' "$etcd_url/etcdserverpb.KV/Put" >/dev/null
  echo $((($(etcd_revision) - before) / 2))
}

# usage: corral_result CONNECTIONS OUTSTANDING FIELD
corral_result() {
  settle
  "$bin/corral-bench" load --hosts "${hosts[Corral]}" --connections "$1" --outstanding "$2" --keys 1 --warmup 0s --duration 2s \
    --json "$work/load.json" >"$work/load.out" 2>&1 || [[ $? = [34] ]] || fail "the load failed; see $work/load.out"
  jq -e "$3" "$work/load.json"
}

# Each file gets the reference's value and then Corral's, once for each round.
measure_references() {
  start_etcd
  for round in $(seq $rounds); do
    echo "round $round of $rounds: the floor and etcd" >&2
    "$bin/corral-bench" probe --quick --json - "$work" 2>"$work/probe.out" | jq -e '.floor.p50_us + .echo_p50_us' >>"$work/floor"
    corral_result 1 1 .latency_us.p50 >>"$work/floor"
    { etcd_rate 1 1; corral_result 1 1 .ops_per_s; } >>"$work/etcd-1x1"
    { etcd_rate 16 64; corral_result 16 64 .ops_per_s; } >>"$work/etcd-16x64"
  done
  kill "${pids[-1]}"
  unset 'pids[-1]'
}

# usage: load_at_equal_rate SERVER DURATION
# Prints the exit code. The p99 of an open loop includes a server's stalls and the generator's lag, so no run is left out.
load_at_equal_rate() {
  local status=0
  "$bin/corral-bench" load --hosts "${hosts[$1]}" --workload production --tree deep --reuse --rate $equal_rate \
    --connections 8 --duration "$2" --json "$work/load.json" >"$work/load.out" 2>&1 || status=$?
  [[ $status = [034] ]] || fail "the load failed; see $work/load.out"
  echo $status
}

# The standalone servers have the deep tree, and the JVM is warm.
measure_equal_rate() {
  for round in $(seq $rounds); do
    echo "round $round of $rounds: an equal rate" >&2
    for server in $(servers_in_round "$round"); do
      settle
      load_at_equal_rate "$server" 10s >>"$work/$server/exit-codes"
      cp "$work/load.json" "$work/$server/equal-rate-$round.json"
      jq -e .latency_us.p99 "$work/load.json" >>"$work/$server/p99"
      awk '/^VmRSS/ { print $2 * 1024 / 1e6 }' "/proc/${pids[${slot[$server-1]}]}/status" >>"$work/$server/memory"
    done
  done
}

# usage: kill_member SERVER ID
kill_member() {
  local process=${pids[${slot[$1-$2]}]}
  kill -9 "$process" 2>/dev/null || true
  wait "$process" 2>/dev/null || true
}

# Every restart follows writes, so that it has a log to replay.
measure_restarts() {
  local began
  for round in $(seq $rounds); do
    echo "round $round of $rounds: a restart" >&2
    for server in $(servers_in_round "$round"); do
      load_at_equal_rate "$server" 5s >/dev/null
      settle
      kill_member "$server" 1

      began=$(date +%s%3N)
      start_member "$server" 1 1
      await_member "$server" 1
      echo $(($(date +%s%3N) - began)) >>"$work/$server/restart"
    done
  done
}

# usage: fail_leader SERVER SIGNAL DURATION
# Sends the leader of three members a signal while the clients of both followers write. Afterwards, it is restarted.
fail_leader() {
  local id leader followers=() load status=0
  for id in 1 2 3; do
    if [[ $(srvr $((port[$1] + id))) == *"Mode: leader"* ]]; then leader=$id; else followers+=("127.0.0.1:$((port[$1] + id))"); fi
  done
  [ ${#followers[@]} = 2 ] || fail "$1 has no leader; see $work/$1-*/out"

  "$bin/corral-bench" load --hosts "$(IFS=, && echo "${followers[*]}")" --connections $failover_clients --rate 1000 --keys 100 \
    --warmup 1s --duration "$3" --json "$work/load.json" >"$work/load.out" 2>&1 &
  load=$!
  sleep 4
  kill "-$2" "${pids[${slot[$1-$leader]}]}"
  wait "$load" || status=$?
  kill_member "$1" "$leader"
  [[ $status = [034] ]] || fail "the load failed; see $work/load.out"
  # Such a pause would be reported as shorter than it was.
  jq -e '.open_gap_ms == 0' "$work/load.json" >/dev/null || fail "$1 had not recovered when the load ended; see $work/$1-*/out"

  start_member "$1" "$leader" 3
  await_member "$1" "$leader"
}

measure_failovers() {
  for round in $(seq $rounds); do
    echo "round $round of $rounds: a crash of the leader" >&2
    for server in $(servers_in_round "$round"); do
      settle
      fail_leader "$server" KILL 15s
      cp "$work/load.json" "$work/$server/failover-$round.json"
      jq -e '[.by_server[].longest_gap_ms] | max' "$work/load.json" >>"$work/$server/pause"
      jq -e .reconnects "$work/load.json" >>"$work/$server/reconnects"
    done
  done
}

# Freezes the leader of three etcd members, and prints the time until a write to a follower succeeds, in ms.
freeze_etcd_leader() {
  local id cluster=() endpoints=() first=${#pids[@]} leader began
  for id in 0 1 2; do
    cluster+=("m$id=http://127.0.0.1:2185$id")
    endpoints+=("http://127.0.0.1:2184$id")
  done
  for id in 0 1 2; do
    etcd --name "m$id" --data-dir "$work/etcd-$id/data" --pre-vote --log-level error --initial-cluster "$(IFS=, && echo "${cluster[*]}")" \
      --listen-client-urls "${endpoints[id]}" --advertise-client-urls "${endpoints[id]}" \
      --listen-peer-urls "${cluster[id]#*=}" --initial-advertise-peer-urls "${cluster[id]#*=}" >"$work/etcd.out" 2>&1 &
    pids+=($!)
  done
  for id in 0 1 2; do
    etcdctl --endpoints "${endpoints[id]}" --command-timeout 30s endpoint health &>/dev/null || fail "etcd did not start; see $work/etcd.out"
  done
  leader=$(etcdctl --endpoints "$(IFS=, && echo "${endpoints[*]}")" endpoint status --write-out json |
    jq -e 'map(.Status | .leader == .header.member_id) | index(true)')

  kill -STOP "${pids[first + leader]}"
  began=$(date +%s%3N)
  # etcd forgets a write that it has forwarded to a lost leader, so each attempt is short.
  until etcdctl --endpoints "${endpoints[(leader + 1) % 3]}" --command-timeout 100ms put k v &>/dev/null; do
    (($(date +%s%3N) - began < 60000)) || break
  done
  echo $(($(date +%s%3N) - began))
  kill -9 "${pids[first + leader]}"
  wait "${pids[first + leader]}" 2>/dev/null || true
}

# Each round has new members with the manual's timeouts, because Corral waits longer when such elections recur.
measure_freezes() {
  for round in $(seq $rounds); do
    echo "round $round of $rounds: a frozen leader" >&2
    stop
    settings=(initLimit=10 syncLimit=5)
    start 3
    for server in $(servers_in_round "$round"); do
      settle
      fail_leader "$server" STOP 35s
      jq -e '[.by_server[].longest_gap_ms] | max' "$work/load.json" >>"$work/$server/freeze-pause"
      jq -e .reconnects "$work/load.json" >>"$work/$server/freeze-reconnects"
    done
    freeze_etcd_leader >>"$work/etcd-freeze"
    tail -n 1 "$work/Corral/freeze-pause" >>"$work/etcd-freeze"
  done
}

# usage: reference_row TITLE FILE
reference_row() {
  jq -rs --arg title "$1" '
    def median: sort | .[length / 2 | floor];
    [range(0; length; 2) as $at | {other: .[$at], own: .[$at + 1]}]
    | map(.own / .other | (if . < 0.1 then 1000 elif . < 1 then 100 else 10 end) as $scale | . * $scale | round / $scale) as $ratios
    | "| \($title) | \(map(.other) | median | round) | \(map(.own) | median | round) | "
      + "\($ratios | median) (\($ratios | min)–\($ratios | max)) |"' "$work/$2"
}

# usage: server_row TITLE FILE
server_row() {
  paste "$work/ZooKeeper/$2" "$work/Corral/$2" >"$work/$2"
  reference_row "$@"
}

# usage: members_table MEMBERS
members_table() {
  "$bin/corral-bench" compare --svg "$work/members-$1.svg" --names "ZooKeeper $version,Corral" \
    "$work"/ZooKeeper/[1-9]-"$1"*.json -- "$work"/Corral/[1-9]-"$1"*.json
}

note_invalid_runs() {
  local count
  for server in ZooKeeper Corral; do
    count=$(grep -cv 0 "$work/$server/exit-codes") || continue
    printf '\n%s\n' "Of $server's $rounds runs, $count had the verdict NOT VALID or FAILED."
  done
}

measure_references
measure 100 "--duration 2s" "${flat[@]}"
# The first run on each server fills the tree, and the others reuse it.
measure 200 "--duration 5s --tree deep --reuse" "${deep[@]}"
measure_equal_rate
measure_restarts
stop
start_secured
measure 250 "--duration 5s --reuse --root /secured --auth user:secret" "secured 8 64"
stop
start 5
measure 500 "--duration 5s --tree deep --reuse" "${five_members[@]}"
stop
start 3
measure 300 "--duration 5s --tree deep --reuse" "${three_members[@]}"
measure_failovers
measure_freezes
read -r all stolen < <(cpu_ticks)

{
  "$bin/corral-bench" compare --svg "$docs/campaign.svg" --names "ZooKeeper $version,Corral" \
    "$work"/ZooKeeper/[1-9]-[12]*.json -- "$work"/Corral/[1-9]-[12]*.json
  printf '\n%s\n\n' "The standalone servers with the deep tree, under $equal_rate requests/s of \`production\`:"
  printf '%s\n' "| Measurement | ZooKeeper $version | Corral | Ratio (range) |" '|---|---:|---:|---:|'
  server_row "p99, µs" p99
  server_row "Resident memory, MB" memory
  server_row "Restart after \`kill -9\`, ms" restart
  note_invalid_runs
  printf '\n%s\n\n' "With three members on the same machine and disk, and a third of the connections on each:"
  members_table 3
  printf '\n%s\n\n' "The same with five members:"
  members_table 5
  printf '\n%s\n\n' "The leader of the three members is killed, while $failover_clients clients of the followers make 1,000 writes/s:"
  printf '%s\n' "| Measurement | ZooKeeper $version | Corral | Ratio (range) |" '|---|---:|---:|---:|'
  server_row "Longest time without a reply, ms" pause
  server_row "Lost connections" reconnects
  printf '\n%s\n\n' "The leader of three new members with \`syncLimit=5\` is frozen, under the same writes:"
  printf '%s\n' '| Measurement | Reference | Corral | Ratio (range) |' '|---|---:|---:|---:|'
  server_row "Longest time without a reply beside ZooKeeper, ms" freeze-pause
  server_row "Lost connections beside ZooKeeper" freeze-reconnects
  reference_row "Longest time without a reply beside etcd with its defaults and pre-vote, ms" etcd-freeze
  printf '\n%s\n\n' "Durable writes to one key of a standalone server, beside a raw durable append and etcd $(etcd --version | sed -n '1s/.* //p'):"
  printf '%s\n' '| Measurement | Reference | Corral | Ratio (range) |' '|---|---:|---:|---:|'
  reference_row "Median of one client beside the disk's floor plus a loopback round trip, µs" floor
  reference_row "1x1 beside etcd, ops/s" etcd-1x1
  reference_row "16x64 beside etcd, ops/s" etcd-16x64
  echo
  echo "Measured on $(date -u +%F) with commit \`$commit\`, built with \`${BUILD:-cargo build --release}\`, and" \
    "$(java -version 2>&1 | sed -n '1s/.*"\(.*\)".*/Java \1/p'), in $rounds rounds of 2 s (5 s on the deep tree)."
  echo "The machine had $(nproc) CPUs ($(sed -n '/^model name/{s/.*: //p;q}' /proc/cpuinfo)), Linux $(uname -r | cut -d- -f1)," \
    "$(findmnt -no FSTYPE -T "$work"), and $((100 * (stolen - stolen_before) / (all - all_before))) % CPU steal."
} >"$work/table.md"
sed -i -e "/^<!-- campaign.sh writes/r $work/table.md" -e '/^<!-- campaign.sh writes/,/^<!-- end/{/^<!--/!d}' "$docs/internals/performance.md"
cat "$work/table.md"
echo "The reports of all runs are in $work." >&2
