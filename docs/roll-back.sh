#!/bin/sh
# Moves the data that `corral-server --revert` has converted back to /var/lib/zookeeper, and starts Debian's ZooKeeper.
# Read "Rollback" in migration.md, and then run this as root. It stops at the first error, and can be repeated.
set -e

fail() {
  echo "$0: $1; see the migration guide" >&2
  exit 1
}
[ $# = 0 ] || fail "it takes no arguments"

if [ ! -d /var/lib/zookeeper/version-2 ]; then
  [ -d /var/lib/corral/version-2 ] || fail "/var/lib/corral is not converted; revert it first"
  mv -T --backup=numbered /var/lib/corral /var/lib/zookeeper
fi
if [ ! -e /var/lib/corral ]; then
  sed -i s,/var/lib/corral,/var/lib/zookeeper, /etc/corral/zoo.cfg
fi

if [ -e /var/lib/corral/version-2 ] || [ -e /var/lib/corral/corral-snapshots ]; then
  fail "both /var/lib/corral and /var/lib/zookeeper have data, and each may have writes that the other lacks, so ZooKeeper was not started"
fi
ls /var/lib/zookeeper/version-2/snapshot.*     # stops here unless the data is in place

# ZooKeeper does not read Corral's member list, and outdated voters could elect a second leader.
members_file() { sed -En 's/^\s*dynamicConfigFile\s*=\s*(\S+).*/\1/p' "$1" | grep . || echo "$1"; }
voters() { sed -En '/:observer/d; s/^\s*server\.([0-9]+)\s*=\s*(\[[^]]*\]|[^:]*).*/\1 \2/p' "$@" | sort -u; }
ids() { cut -d ' ' -f 1; }
current=/var/lib/zookeeper/membership/zoo.cfg.dynamic
[ -f $current ] || current=$(members_file /etc/corral/zoo.cfg)
former=$(members_file /etc/zookeeper/conf/zoo.cfg)
moved=$(voters "$current" "$former" | sed -E '/ (0\.0\.0\.0|\[::\])$/d' | ids | uniq -d)
if [ -n "$moved" ] || [ "$(voters "$current" | ids)" != "$(voters "$former" | ids)" ]; then
  fail "$former has other voters than the ensemble; replace its server.N lines by those in $current, and run this again"
fi

chown -R zookeeper: /var/lib/zookeeper
systemctl enable zookeeper
systemctl start zookeeper
