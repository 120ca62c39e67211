#!/bin/sh
# Replaces Debian's ZooKeeper on this host with Corral, and moves /var/lib/zookeeper to /var/lib/corral.
# Read "Migration in place" in migration.md, and then run this as root. It stops at the first error, and can be repeated.
set -e

if [ $# -gt 0 ]; then
  echo "$0 takes no arguments; see the migration guide" >&2
  exit 2
fi

cd /etc/zookeeper/conf
if [ -d /var/lib/zookeeper/version-2 ]; then
  sed -E 's,/var/lib/zookeeper(/|\s*$),/var/lib/corral\1,' zoo.cfg >/etc/corral/zoo.cfg
  cp environment /etc/corral/environment
  chmod o= /etc/corral/environment
  if [ -f /etc/default/zookeeper ]; then
    (echo; cat /etc/default/zookeeper) >>/etc/corral/environment
  fi
  chgrp corral /etc/corral/environment
  chmod g=r /etc/corral/environment
  systemctl disable zookeeper
  systemctl stop zookeeper                                # --now has no effect on an init script
  mv -T /var/lib/zookeeper /var/lib/corral
fi

ls -d /etc/corral/environment /var/lib/corral/version-2   # stops here unless both are in place
install -D /dev/null /var/lib/zookeeper/version-2         # keeps ZooKeeper from starting empty
if [ -L /var/lib/corral/myid ]; then cp --remove-destination myid /var/lib/corral/myid; fi
chown -R corral: /var/lib/corral
systemctl enable --now corral
