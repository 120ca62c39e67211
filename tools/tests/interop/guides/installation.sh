# shellcheck shell=bash
# A standalone server is installed, moves its log, and is inspected. Then an ensemble loses its majority.
run zk1 installation --check-config
eventually cli zk1 create /app
cli zk1 create /app/config kept
prints 'wrote . transactions' run zk1 troubleshooting 'log repair'
eventually prints kept cli zk1 get /app/config
run zk1 installation dataLogDir
eventually prints kept cli zk1 get /app/config
prints 'create.* /app/config' run zk1 monitoring 'log dump'
prints ^log_disk_bytes_left run zk1 troubleshooting journalctl
run zk1 troubleshooting 'log verify'
prints coreThreads run zk2 installation coreThreads 's/4,8,16,32/1,2/; s/--rounds 20 --duration 1s//'

on zk1 sh -ec 'systemctl stop corral; rm -r /var/lib/corral/*'
install_three
cli zk1 create /node kept
for host in zk2 zk3; do on $host systemctl stop corral; done
run zk1 troubleshooting standaloneEnabled
eventually prints kept cli zk1 get /node
