#!/bin/bash
# Starts the release of ZooKeeper in VERSION. In a pod, ZOO_SERVERS lists the members as HOST:PORT:PORT::ID.
set -euo pipefail
data=${ZOO_DATA_DIR:-/bitnami/zookeeper/data}
read -ra servers <<<"${ZOO_SERVERS:-}"
mkdir -p "$data"

printf '%s\n' "dataDir=$data" "dataLogDir=${ZOO_DATA_LOG_DIR:-$data}" clientPort=2181 admin.enableServer=false tickTime=2000 initLimit=10 \
  syncLimit=5 preAllocSize=1024 electionPortBindRetry=0 quorumListenOnAllIPs=true >/tmp/zoo.cfg
for server in "${servers[@]}"; do
  if [[ $server = "$HOSTNAME".*."$NAMESPACE".svc.* ]]; then echo "${server##*::}" >"$data/myid"; fi
  if ((${#servers[@]} > 1)); then echo "server.${server##*::}=${server%::*};2181" >>/tmp/zoo.cfg; fi
done

exec /opt/java/bin/java -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -Dsun.net.inetaddr.ttl=1 \
  -Dsun.net.inetaddr.negative.ttl=1 -cp "/opt/$VERSION/*" org.apache.zookeeper.server.quorum.QuorumPeerMain /tmp/zoo.cfg
