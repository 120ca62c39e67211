# shellcheck shell=bash
# A standalone server is installed, moves its log, and is inspected.
run zk1 installation --check-config
eventually cli zk1 create /app
cli zk1 create /app/config kept
run zk1 installation dataLogDir
eventually prints kept cli zk1 get /app/config
prints 'create.* /app/config' run zk1 monitoring 'log dump'
prints ^log_disk_bytes_left run zk1 troubleshooting journalctl
run zk1 troubleshooting 'log verify'
prints cpu.busyPollUs run zk2 installation cpu.pin 's/--rounds 20 --duration 1s//'
