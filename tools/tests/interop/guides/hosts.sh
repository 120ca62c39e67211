#!/usr/bin/env bash
# usage: hosts.sh SCENARIO PROGRAMS
#
# Creates the hosts zk1 to zk4 below the current directory, and runs a scenario. It needs root, and its own network, mounts and processes.
# Each host has an overlay of this machine's root with the package's files. The programs in bin/ stand in for ssh, sudo and systemd.
set -euo pipefail
exec >&2
here=$(dirname "$0") programs=$2
packaging=$here/../../../../server/packaging
# bin/ssh and `on` enter a host through the process whose id is in this directory.
mkdir pids overlays
mount -t tmpfs tmpfs overlays
ip link add hosts up type bridge

on() { nsenter --target "$(<"pids/$1")" --net --root --wd env -i PATH=/opt/bin:/usr/bin:/usr/sbin:/bin USER=root "ID=${1#zk}" "${@:2}"; }
eventually() {
  local end=$((SECONDS + 90))
  until "$@" >last 2>&1; do
    ((SECONDS < end)) || { echo "timeout: $*: $(<last)" && exit 1; }
    sleep 0.1
  done
}
# usage: prints PATTERN COMMAND...
prints() {
  local output
  output=$("${@:2}") || return
  grep -qE -- "$1" <<<"$output" || { echo "$1 is not in: $output" && return 1; }
}
serves() { for host; do eventually prints ^Mode: on zk1 sh -c "echo srvr | nc -w 5 $host 2181"; done; }
cli() { on "$1" corral-cli "${@:2}"; }

# usage: run HOST GUIDE TEXT [SED]
# Runs the one block of a guide that has this text. The sed script fills in what a reader would.
run() {
  local block
  block=$(grep -lF -- "$3" blocks/"$2"-*.sh)
  touch "${block%.sh}.done"
  on "$1" bash -exo pipefail -c "$(sed -e "${4:-}" "$block" || echo false)"
}
install_three() {
  for host in zk1 zk2 zk3; do run $host ensembles tickTime; done
  serves zk1 zk2 zk3
}

create_host() {
  local name=zk$1 root=overlays/zk$1/root dir program
  mkdir -p overlays/"$name"/{root,upper,work}
  mount -t overlay overlay -o "lowerdir=/,upperdir=overlays/$name/upper,workdir=overlays/$name/work" "$root"
  for dir in proc sys dev; do mount --rbind /$dir "$root/$dir"; done
  for dir in var/lib var/log log root run; do mkdir -p "$name/$dir" && mount --mkdir --bind "$name/$dir" "$root/$dir"; done
  mkdir -p backup && mount --mkdir --bind backup "$root/backup"
  mount --mkdir --bind pids "$root/run/hosts"
  for program in corral-{server,tool,cli,bench}; do
    touch "$root/usr/bin/$program" && mount --bind -o ro "$programs/$program" "$root/usr/bin/$program"
  done
  install -D -t "$root/opt/bin" "$here"/bin/*
  install -D -t "$root/usr/share/corral" "$packaging"/../../docs/{migrate-in-place,roll-back}.sh
  install -D -m 644 -t "$root/usr/share/doc/corral-server/docs/monitoring" "$packaging/../../docs/monitoring/alerts.yml"
  install -D -m 644 "$packaging/zoo.cfg" "$root/etc/corral/zoo.cfg"
  install -m 644 "$packaging/debian/corral-server.corral.service" "$root/opt/corral.service"
  printf '%s\n' "127.0.0.1 localhost $HOSTNAME" '10.79.0.'{'1 zk1','2 zk2','3 zk3','4 zk4'} >"$root/etc/hosts"
  unshare --net --root "$root" --wd /root sh -c "echo \$\$ >/run/hosts/$name; exec sleep infinity" &
  eventually test -s "pids/$name"
  ip link add "$name" up master hosts type veth peer name eth0 netns "$(<"pids/$name")"
  on "$name" sh -ec "ip link set lo up; ip address add 10.79.0.$1/24 dev eth0; ip link set eth0 up"
  on "$name" sh -s configure <"$packaging/debian/postinst"
}

trap '[ $? = 0 ] || tail -n 20 zk*/var/log/*.log' EXIT
for number in 1 2 3 4; do create_host $number; done
# shellcheck source=/dev/null
. "$here/$1.sh"
