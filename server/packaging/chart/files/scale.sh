#!/bin/bash
# The hook that makes the voters the replicas, or fails. STATE describes the target, and INSTALLED_STATE the release in the cluster.
#
# With PHASE=pre, before the StatefulSet changes, it only removes members: once their pods are deleted, the rest may be no quorum.
# With PHASE=post it also adds members, and waits until every pod serves with them. corral-tool checks each step.
set -uo pipefail
# In the pattern of the host names, "#" stands for the ordinal. The third field is a client port that the network policy admits.
read -r replicas pattern open_port first_id peer_ports client_port scales tls_step sasl_step <<<"$STATE"
plain_flags=${CLIENT_JVMFLAGS:-}

# The upgrade that enables TLS runs its first hook without the certificates.
if [ -n "${STORES_SCRIPT:-}" ]; then
  bash -c "$STORES_SCRIPT" stores.sh client "$KEY_STORE" "$TRUST_STORE"
  printf %s "${ZOO_TLS_CLIENT_KEYSTORE_PASSWORD:-}" >/stores/keyStore.password
  printf %s "${ZOO_TLS_CLIENT_TRUSTSTORE_PASSWORD:-}" >/stores/trustStore.password
  flags=-Dzookeeper.client.secure=true
  for store in keyStore trustStore; do
    flags+=" -Dzookeeper.ssl.$store.location=/stores/client.${store,,} -Dzookeeper.ssl.$store.passwordPath=/stores/$store.password"
  done
  export CLIENT_JVMFLAGS="$flags ${CLIENT_JVMFLAGS:-}"
fi

refuse() { echo "$1" >&2; exit 1; }
host() { echo "${pattern/\#/$(($1 - first_id))}"; }
line() { echo "$1=$(host "$1"):$peer_ports;$client_port"; }
# addresses PORT ID...
addresses() { for id in "${@:2}"; do echo "$(host "$id"):$1"; done | paste -sd,; }

# Prints the voters that one of the servers with these ids reports. The list is public, so the plaintext port is a fallback.
# A member whose line has no client port listens on the configured one.
voters() {
  {
    { [ -n "${TLS_PORT:-}" ] && corral-cli -server "$(addresses "$TLS_PORT" "$@")" -timeout 5000 config; } ||
      { [ "$open_port" = "$client_port" ] && CLIENT_JVMFLAGS=$plain_flags corral-cli -server "$(addresses "$client_port" "$@")" -timeout 5000 config; }
  } | sed -En 's/^server\.(.*):participant(;?)(0\.0\.0\.0:)?([^;]*).*/\1\2\4/p' | sed "/;/!s/\$/;$client_port/" | sort -n
}

change() {
  corral-tool ensemble "$@" --hosts "$(addresses "${TLS_PORT:-$client_port}" "${ids[@]}")" --auth "super:${CORRAL_SUPER_PASSWORD:-}" --timeout 60s
}

# A rollback renders no templates, and some tools render without access to the cluster, so this repeats the main checks of _transition.tpl.
check_transition() {
  local old ordinal running=0
  read -ra old <<<"$INSTALLED_STATE"
  for ((ordinal = 0; ordinal < old[0]; ordinal++)); do
    if nc -z -w 2 "${old[1]/\#/$ordinal}" "${old[2]}" 2>/dev/null; then running=1; fi
  done
  ((running)) || return 0
  [ "${old[1]} ${old[*]:3:3}" = "$pattern $first_id $peer_ports $client_port" ] ||
    refuse "the ids, hosts and ports of running members cannot change; keep minServerId, clusterDomain and containerPorts"
  [ "${old[6]} $scales" != "true false" ] || refuse "a running ensemble cannot disable reconfiguration; keep scaling.enabled=true"
  ((old[0] * replicas == 1 || (old[7] - tls_step) ** 2 <= 1 && (old[8] - sasl_step) ** 2 <= 1)) ||
    refuse "quorum TLS and SASL cannot skip a step; change tls.quorum.step and auth.quorum.step by one, or upgrade with replicaCount=0 first"
}

reconcile() {
  local present id voter
  # A standalone ZooKeeper may still publish the voters of an ensemble that it once belonged to.
  if [[ $PHASE = pre && $(nc -w 10 "$(host "$first_id")" "$open_port" <<<srvr 2>&1) = *'Mode: standalone'* ]]; then return; fi
  if ! present=$(voters "${ids[@]}"); then
    echo "no pod serves clients; read their logs, and on retained claims start with the previous replicaCount and ports" >&2
    # An ensemble that is down must not block the upgrade that repairs it, unless that deletes pods.
    [ "$PHASE" = pre ] && ! getent hosts "$(host $((first_id + replicas)))" >/dev/null
    return
  fi
  for voter in $present; do
    [ "$voter" = "$(line "${voter%%=*}")" ] ||
      refuse "the voter $voter is not a pod with these values; restore minServerId, clusterDomain, containerPorts and zooServers"
  done
  if [ "$scales" = true ]; then
    for voter in $(tac <<<"$present"); do grep -qxF "$voter" <<<"$wanted" || change remove "${voter%%=*}" || return; done
  elif [ -n "$present" ] && [ "$present" != "$wanted" ]; then
    refuse "the static voters are not the $replicas replicas; restore replicaCount, and set scaling.enabled=true before you change it"
  fi
  [ "$PHASE" = post ] || return 0
  for voter in $wanted; do grep -qxF "$voter" <<<"$present" || change add "$voter" || return; done
  for id in "${ids[@]}"; do [ "$(voters "$id")" = "$wanted" ] || return; done
}

# A rollback to a revision with revert=true changes no members, so it must convert all of them.
if [ "$PHASE" = revert ]; then
  [[ ${INSTALLED_STATE:-} = "$replicas "* ]] ||
    refuse "a revert cannot change replicaCount; roll back to the deployed revision, start the ensemble if it is stopped, and upgrade with --reuse-values and revert=true"
  exit
fi
mapfile -t ids < <(seq "$first_id" $((first_id + replicas - 1)))
wanted=$(for id in "${ids[@]}"; do line "$id"; done)
if [ "$PHASE" = pre ] && [ -n "${INSTALLED_STATE:-}" ]; then check_transition; fi
# The job's deadline ends the retries.
until reconcile; do sleep 1; done
