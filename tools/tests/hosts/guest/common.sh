# shellcheck shell=bash
# Assertions, servers and benchmarks for the cases.

failures=0
port=2181

# check DESCRIPTION COMMAND...
check() {
  if "${@:2}"; then
    echo "ok: $1"
  else
    echo "FAILED: $1"
    failures=$((failures + 1))
  fi
}

# contains FILE PATTERN: the pattern is an extended regular expression, and may span wrapped lines.
contains() { tr -s ' \n' ' ' <"$1" | grep -qiE -- "$2"; }

lacks() { [ -s "$1" ] && ! contains "$@"; }

# exits_with STATUS COMMAND...
exits_with() {
  local status=0
  "${@:2}" || status=$?
  [ "$status" = "$1" ]
}

# eventually COMMAND...: waits for up to five minutes until a command succeeds.
eventually() {
  local deadline=$((SECONDS + 300))
  until "$@"; do
    [ "$SECONDS" -lt "$deadline" ] || return 1
    sleep 1
  done
}

# capture FILE COMMAND...: prints and saves the output of a command, and returns its status.
capture() {
  local status=0
  "${@:2}" >"$1" 2>&1 || status=$?
  cat "$1"
  return "$status"
}

# configure DIRECTORY [KEY=VALUE...]: writes server.cfg.
configure() {
  printf '%s\n' "dataDir=$1" "clientPort=$port" clientPortAddress=127.0.0.1 admin.enableServer=false \
    preAllocSize=1024 "${@:2}" >server.cfg
}

# launch [WRAPPER...]: starts a server with server.cfg, and waits for its banner in server.log. If the server exits
# instead, this returns its status.
# shellcheck disable=SC2120 # The cases pass wrappers.
launch() {
  : >server.log
  "$@" corral-server --config server.cfg >>server.log 2>&1 &
  server_pid=$!

  until [[ $(<server.log) == *' log mode '* ]]; do
    if [ ! -d "/proc/$server_pid" ]; then
      cat server.log
      wait "$server_pid" || return
      return 1
    fi
    sleep 0.5
  done
}

# serve DIRECTORY [KEY=VALUE...]
serve() {
  configure "$@"
  launch
}

stop_server() {
  kill "$server_pid"
  wait "$server_pid"
}

kill_server() {
  kill -KILL "$server_pid"
  wait "$server_pid" 2>/dev/null || true
}

is_listening() { [ -n "$(ss --no-header --listening --tcp sport = "$1")" ]; }

cli() { corral-cli -server "127.0.0.1:$port" "$@"; }

# create_nodes COUNT: creates /n1, /n2 and so on, one after the other.
create_nodes() { seq -f 'create /n%g x' "$1" | cli >/dev/null; }

has_node() { [ "$(cli get "$1" || true)" = x ]; }

# A short run of `corral-bench disks`. The caller sets --rounds.
disks() { corral-bench disks --no-html --duration 300ms --load 1x1 -o preAllocSize=1024 "$@"; }

# findings DIRECTORY: prints the host findings as "[ID] text". `doctor` reports the same ones, but takes much longer.
findings() {
  rm -f load.json

  # An emulated commit can take longer than this run, which then fails. The findings do not depend on its speed.
  if ! corral-bench load --dir "$1" --duration 200ms --warmup 1ms --keys 1 -o preAllocSize=1024 -o log.measure=false \
    --json load.json >load.txt 2>&1 && ! grep -q 'no request succeeded during the measurement' load.txt; then
    cat load.txt
    return 1
  fi
  jq -r '"Findings:", (.environment.findings[] | "[\(.id)] \(.what)")' load.json
}

# Installs the Debian package, with small log segments.
install_package() {
  dpkg --install /share/corral-server.deb
  echo preAllocSize=1024 >>/etc/corral/zoo.cfg
}

# Prints what the service has logged since its last start.
service_log() {
  journalctl --sync
  journalctl --output=cat "_SYSTEMD_INVOCATION_ID=$(systemctl show -P InvocationID corral)"
}

# guide_commands PAGE HEADING: prints the first block of commands below a heading of the installed manual.
guide_commands() {
  awk -v heading="## $2" '
    $0 == heading { in_section = 1 }
    in_block && $0 == "```" { exit }
    in_block { print }
    in_section && $0 == "```sh" { in_block = 1 }
    END { exit !in_block }
  ' "/usr/share/doc/corral-server/docs/$1"
}
