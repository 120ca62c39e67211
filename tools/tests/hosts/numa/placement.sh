# shellcheck shell=bash
# `disks` runs each server on the NUMA node of its disk: node 0 for 4kn, and node 1 for the multipath drive.

main() {
  mount_stacks 4kn ns1
  disks /mnt/4kn /mnt/ns1 --rounds 1 -o log.measure=false --json disks.json
  capture placements.txt jq --compact-output '.. | .placements? // empty | .[]' disks.json

  check "a server runs on node 0" grep -q '"node":0.*true' placements.txt
  check "a server runs on node 1" grep -q '"node":1.*true' placements.txt
}
