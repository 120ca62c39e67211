# shellcheck shell=bash
# Three members of Debian's ZooKeeper are replaced in place, and brought back.
for host in zk1 zk2 zk3; do
  on $host bash -e <<END
install -d -o zookeeper -g zookeeper /var/lib/zookeeper
echo ${host#zk} >/var/lib/zookeeper/myid
sed -i s,^dataDir=.*,dataDir=/var/lib/zookeeper, /etc/zookeeper/conf/zoo.cfg
for id in 1 2 3; do echo server.\$id=zk\$id:2888:3888; done >>/etc/zookeeper/conf/zoo.cfg
echo 'User=zookeeper
ExecStart=java -Xmx256m -Djute.maxbuffer=4194304 -cp $CLASSPATH org.apache.zookeeper.server.quorum.QuorumPeerMain /etc/zookeeper/conf/zoo.cfg' >/opt/zookeeper.service
systemctl start zookeeper
END
done
serves zk1 zk2 zk3
cli zk1 create /before
prints 'its configuration is not known' run zk4 migration 'migrate --check' 's/--config.*/|| [ $? = 1 ]/'
prints 'add jute.maxbuffer=4194304' run zk1 migration 'migrate --check' 's/$/ || [ $? = 1 ]/'
for host in zk1 zk2 zk3; do on $host tee -a /etc/zookeeper/conf/zoo.cfg <<<jute.maxbuffer=4194304; done
run zk1 migration 'migrate --check'
for host in zk1 zk2 zk3; do
  run $host migration 'disable --now zookeeper'
  serves zk1 zk2 zk3
done
prints corral on zk1 sh -c 'echo srvr | nc zk3 2181'
cli zk1 create /during
for host in zk1 zk2 zk3; do
  run $host migration --revert
  serves zk1 zk2 zk3
done
for host in zk1 zk2 zk3; do prints 'before, during' cli $host ls /; done
on zk1 systemctl stop zookeeper
run zk1 migration 'corral-tool import'
on zk1 sh -c 'ls /var/lib/exported/version-2/snapshot.*'
