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

# ZooKeeper does not read Corral's copy of the members, and outdated voters could elect a second leader.
stored=/var/lib/zookeeper/membership/zoo.cfg.dynamic
config=/etc/zookeeper/conf/zoo.cfg
voters() { sed -En '/:observer/d; s/^\s*server\.([0-9]+)\b.*/\1/p' "$@" | sort -u; }
if [ -f $stored ]; then
  dynamic=$(sed -n 's/^dynamicConfigFile=//p' $config)
  [ "$(voters $stored)" = "$(voters $config ${dynamic:+"$dynamic"})" ] ||
    fail "$config has other voters than the ensemble; replace its server.N lines by those in $stored, and run this again"
fi

chown -R zookeeper: /var/lib/zookeeper
systemctl enable zookeeper
systemctl start zookeeper
