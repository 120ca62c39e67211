#!/bin/sh
# Moves the data that `corral-server --revert` has converted back to /var/lib/zookeeper, and starts Debian's ZooKeeper.
# Read "Rollback" in migration.md, and then run this as root. It stops at the first error, and can be repeated.
set -e

if [ $# -gt 0 ]; then
  echo "$0 takes no arguments; see the migration guide" >&2
  exit 2
fi

if [ ! -d /var/lib/zookeeper/version-2 ]; then
  test -d /var/lib/corral/version-2
  mv -T --backup=numbered /var/lib/corral /var/lib/zookeeper
  sed -i s,/var/lib/corral,/var/lib/zookeeper, /etc/corral/zoo.cfg
fi

test ! -e /var/lib/corral/version-2            # stops here if both directories have data
ls /var/lib/zookeeper/version-2/snapshot.*     # stops here unless the data is in place
chown -R zookeeper: /var/lib/zookeeper
systemctl enable zookeeper
systemctl start zookeeper
