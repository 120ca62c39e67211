# shellcheck shell=bash
# The package's scripts and its unit under systemd.

main_pid() { systemctl show -P MainPID corral; }

has_ring() { [ -n "$(find "/proc/$(main_pid)/fd" -lname '*io_uring*')" ]; }

check_first_start() {
  sudo -u corral corral-server --config /etc/corral/zoo.cfg --check-config
  systemctl enable --now corral
  check "the service serves once it is ready" create_nodes 1

  kill -KILL "$(main_pid)"
  check "systemd restarts it after SIGKILL" eventually has_node /n1
}

check_moved_log() {
  mount --mkdir --bind /mnt/part-xfs /log
  printf '%s\n' cpu.pin=0 memory.lock=true log.io=uring-direct >>/etc/corral/zoo.cfg
  guide_commands installation.md 'Move the log to another disk' >move.sh
  sh -ex move.sh

  check "the moved log has the data" has_node /n1
  check "the unit's filter permits io_uring" has_ring
  check "the memory is locked" grep -E '^VmLck:\s+[1-9]' "/proc/$(main_pid)/status"
}

check_watchdog() {
  local pid
  pid=$(main_pid)
  # The unit has WatchdogSec=60.
  sleep 70
  check "the watchdog leaves an idle server running" test "$(main_pid)" = "$pid"
}

check_late_mount() {
  systemctl stop corral
  umount /log
  check "the service fails without its log disk" exits_with 1 systemctl start corral

  mount --bind /mnt/part-xfs /log
  check "it recovers once the disk is mounted" eventually has_node /n1
  systemctl stop corral

  capture journal.txt journalctl --boot --unit corral --output=cat
  check "the error names the missing log" contains journal.txt 'the log is missing'
  check "it does not blame permissions" lacks journal.txt 'cannot create the directory'
}

# PrivateDevices=yes hides the device nodes, and a btrfs mount has no device number that leads to them.
check_btrfs() {
  install -d -o corral -g corral /mnt/btrfs-single/corral
  configure /mnt/btrfs-single/corral
  cp server.cfg /etc/corral/zoo.cfg

  launch setpriv --reuid corral --regid corral --clear-groups
  create_nodes 1
  stop_server
  check "the first start benchmarks btrfs" grep 'measured the' server.log

  systemctl start corral
  check "the service has the data on btrfs" has_node /n1
  capture server.log service_log
  check "it does not repeat the benchmark" lacks server.log 'measured the'
  check "it sees the large blocks of the second disk" contains server.log 'physical blocks of 16384 B'
}

main() {
  chmod 755 .
  mount_stacks part-xfs btrfs-single
  install_package

  check_first_start
  check_moved_log
  check_watchdog
  check_late_mount
  check_btrfs

  systemctl disable --now corral
  dpkg --purge corral-server
  check "a purge keeps the data" test -n "$(ls /var/lib/corral)"
}
