# shellcheck shell=bash
# Three members are installed, and one is replaced. Then a standalone server grows and shrinks.
voters() { cli "$1" config | sed -n 's/^server\.\(.\).*participant.*/\1/p' | xargs; }

install_three
prints leader run zk1 ensembles 'grep Mode'
cli zk3 create /node kept
for host in zk1 zk2 zk3; do run $host reconfiguration superDigest; done
run zk4 ensembles 'ensemble roll'
run zk4 ensembles 'ensemble spread'
prints 'server 2' run zk4 ensembles 'ensemble move-leader'
prints connections_shed run zk1 ensembles shed_connections
run zk4 reconfiguration :observer
run zk4 reconfiguration 'replace 3'
prints '^1 2 4$' voters zk4
prints kept cli zk4 get /node
for host in zk1 zk2 zk4; do run $host reconfiguration members=; done
run zk4 ensembles 'ensemble roll' s/zk3/zk4/
for host in zk1 zk2 zk4; do prints '^member_list_mismatch 0' on $host curl -s localhost:8080/metrics; done

for host in zk1 zk2 zk4; do on $host sh -ec 'systemctl stop corral; rm -r /var/lib/corral/*'; done
on zk1 tee /etc/corral/zoo.cfg <"${packaging:?}/zoo.cfg"
run zk1 installation --check-config
eventually cli zk1 create /alone kept
run zk1 reconfiguration superDigest
run zk1 reconfiguration clientPortAddress
serves zk1
run zk4 reconfiguration :observer
run zk4 reconfiguration "add '4="
prints '^1 4$' voters zk4
prints kept cli zk4 get /alone
run zk1 reconfiguration 'remove 4'
prints '^1$' voters zk1

run zk2 reconfiguration 'ensemble start'
