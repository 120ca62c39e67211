# shellcheck shell=bash
# Debian's installer maps a host's own name to a loopback address.
on zk4 bash -e <<'END'
cp /etc/hosts /etc/corral/zoo.cfg /root
sed -i 's/.* zk4$/127.0.1.1 zk4/' /etc/hosts
echo 4 >/var/lib/corral/myid
printf '%s\n' initLimit=5 syncLimit=2 server.{3=zk3,4=zk4}:2888:3888 >>/etc/corral/zoo.cfg
systemctl start corral
END
eventually grep 'zk4 resolves to the loopback address 127.0.1.1' zk4/var/log/corral.log
on zk4 sh -ec 'systemctl stop corral; cp hosts /etc; cp zoo.cfg /etc/corral; rm -r /var/lib/corral/*'

# Three members of Debian's ZooKeeper are replaced in place, and brought back.
for host in zk1 zk2 zk3; do
  on $host bash -e <<END
install -d -o zookeeper -g zookeeper /var/lib/zookeeper
install -D /dev/null /var/lib/dpkg/info/zookeeper.postrm
ln -s /etc/zookeeper/conf/myid /var/lib/zookeeper/myid
echo ${host#zk} >/var/lib/zookeeper/myid
echo JAVA_OPTS=-Dzookeeper.preAllocSize=2048 >/etc/default/zookeeper
sed -i s,^dataDir=.*,dataDir=/var/lib/zookeeper, /etc/zookeeper/conf/zoo.cfg
for id in 1 2 3; do echo server.\$id=zk\$id:2888:3888; done >>/etc/zookeeper/conf/zoo.cfg
echo 'User=zookeeper
ExecStart=java -Xmx256m -Djute.maxbuffer=4194304 -cp $CLASSPATH org.apache.zookeeper.server.quorum.QuorumPeerMain /etc/zookeeper/conf/zoo.cfg' >/opt/zookeeper.service
systemctl start zookeeper
END
done
serves zk1 zk2 zk3
cli zk1 create /before

# An observer that the ensemble does not list follows it.
run zk4 migration :observer
eventually cli zk4 get /before
cli zk1 create /observed
eventually cli zk4 get /observed
cli zk1 delete /observed
prints '^digest_mismatches_count 0' run zk4 migration digest_mismatches_count
on zk4 systemctl stop corral

prints 'its configuration is not known' run zk4 migration 'migrate --check' 's/--config.*/|| [ $? = 1 ]/'
prints 'add jute.maxbuffer=4194304' run zk1 migration 'migrate --check' 's/$/ || [ $? = 1 ]/'
for host in zk1 zk2 zk3; do on $host tee -a /etc/zookeeper/conf/zoo.cfg <<<jute.maxbuffer=4194304; done
on zk1 tee -a /etc/zookeeper/conf/zoo.cfg <<<audit.enable=true
prints '^change .*log4j.properties.* the audit log' run zk1 migration 'migrate --check' 's/$/ || [ $? = 1 ]/'
run zk1 migration audit.conf
prints 'belongs to the zookeeper package' run zk1 migration 'migrate --check'
prints 'belongs to the zookeeper package' on zk1 corral-server --config /etc/zookeeper/conf/zoo.cfg --check-config
# Without admin servers, only the flags of the local member can be read.
prints '^change +zk2:2181 zk3:2181 +its Java flags could not be read' run zk1 migration 'migrate --check' 's/$/ --admin-port 1 || [ $? = 1 ]/'
# The script can be repeated if it stopped after moving the data.
on zk1 sed 's/^install -D.*/exit/' /usr/share/corral/migrate-in-place.sh >zk1/root/interrupted.sh
on zk1 sh /root/interrupted.sh
for host in zk1 zk2 zk3; do
  run $host migration migrate-in-place.sh
  serves zk1 zk2 zk3
done
prints corral on zk1 sh -c 'echo srvr | nc zk3 2181'
grep 'segments  2 MiB' zk3/var/log/corral.log
on zk1 test -f /var/lib/zookeeper/version-2
on zk1 test ! -L /var/lib/corral/myid
cli zk1 create /during
eventually grep 'operation=create.znode=/during' zk1/var/log/zookeeper_audit.log
for host in zk1 zk2 zk3; do
  run $host migration --revert
  serves zk1 zk2 zk3
done
for host in zk1 zk2 zk3; do prints 'before, during' cli $host ls /; done
on zk1 systemctl stop zookeeper
run zk1 migration 'corral-tool import'
on zk1 sh -c 'ls /var/lib/exported/version-2/snapshot.*'
