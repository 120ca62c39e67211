# shellcheck shell=bash
# A standalone server is installed, moves its log, and is inspected. Then an ensemble is monitored, loses its majority,
# and gets it back.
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
prints 'healthy|Clients are served' on zk1 corral-tool top
prints coreThreads run zk2 installation coreThreads 's/4,8,16,32/1,2/; s/--rounds 20 --duration 1s//'

on zk1 sh -ec 'systemctl stop corral; rm -r /var/lib/corral/*'
install_three

# Prometheus on a fourth host reads the metrics, and nothing else.
for host in zk1 zk2 zk3; do
  run $host monitoring metricsProvider
  serves zk1 zk2 zk3
done
on zk4 mkdir -p /etc/prometheus
run zk4 monitoring alerts.yml
{
  echo 'global: {evaluation_interval: 1s}'
  sed 's/15s/1s/' blocks/monitoring-*.yaml
} | on zk4 tee /etc/prometheus/prometheus.yml
install "$(command -v prometheus || echo 'prometheus is missing; run .ci/install programs')" zk4/root/prometheus
on zk4 ./prometheus --config.file /etc/prometheus/prometheus.yml --web.listen-address 127.0.0.1:9090 >zk4/var/log/prometheus.log 2>&1 &
has_series() { prints '"value"' on zk4 curl -sS localhost:9090/api/v1/query --data-urlencode "query=$1"; }
eventually has_series 'sum(up{job="corral"}) == 3'
eventually has_series 'synced_followers{job="corral"} == 2'
prints '^404$' on zk4 curl -s -o /dev/null -w '%{http_code}' zk1:7000/commands/snapshot
prints closed on zk4 sh -c 'nc -z zk1 8080 || echo closed'

cli zk1 create /node kept
cli zk1 create /app
cli zk1 create /app/locks
prints 'All clients' run zk1 troubleshooting 'corral-tool top --hosts zk1:2181,zk2:2181,zk3:2181 #'

# The session of a client on another member is ended.
on zk2 sh -c '{ echo create -e /app/locks/leak; sleep 600; } | corral-cli -server zk2:2181' >/dev/null 2>&1 &
eventually cli zk1 stat /app/locks/leak
session=$(cli zk1 stat /app/locks/leak | sed -n 's/^ephemeralOwner = //p')
run zk1 troubleshooting --end-session "s/0x100000b07320000/$session/"
prints '^\[\]$' cli zk1 ls /app/locks

for host in zk2 zk3; do on $host systemctl stop corral; done
eventually has_series 'count(ALERTS{alertname="CorralDown",severity="critical"}) == 2'
run zk1 troubleshooting 'ensemble recover'
eventually prints kept cli zk1 get /node
cli zk1 create /alone kept

for host in zk2 zk3; do
  on $host sh -ec 'rm -r /var/lib/corral/*'
  run $host ensembles tickTime
done
run zk1 troubleshooting 'tee -a'
serves zk1 zk2 zk3
eventually prints 'All 3 members are healthy' on zk1 corral-tool top --hosts zk1:2181,zk2:2181,zk3:2181
on zk1 systemctl stop corral
eventually prints kept cli zk2 get /alone
