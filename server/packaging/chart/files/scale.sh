#!/bin/bash
# Makes the ensemble's members those in SERVERS, a list of ID=LINE. HOSTS is the connection string of the pods.
#
# With PHASE=pre, before the StatefulSet changes, it only removes members: once their pods are deleted, the rest may be no quorum.
# With PHASE=post it also adds members. corral-tool checks each step, and waits until a new server has caught up.
set -uo pipefail
read -ra wanted <<<"$SERVERS"
access=(--hosts "$HOSTS" --auth "super:${SUPER_PASSWORD:-}" --timeout 60s)

# The upgrade that enables TLS runs its first hook without the certificates, and then cannot reach the ensemble.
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

reconcile() {
  local config ids id server
  if ! config=$(corral-cli -server "$HOSTS" -timeout 5000 config -s); then
    # An ensemble that is down must not block the upgrade that repairs it, unless that deletes pods.
    [ "$PHASE" = pre ] && ! getent hosts "$FIRST_SURPLUS_HOST" >/dev/null
    return
  fi
  mapfile -t ids < <(sed -n 's/^server\.\([0-9]*\)=.*/\1/p' <<<"$config" | sort -rn)
  for id in "${ids[@]}"; do
    [[ " $SERVERS" == *" $id="* ]] || corral-tool ensemble remove "$id" "${access[@]}" || return
  done
  [ "$PHASE" = post ] || return 0
  for server in "${wanted[@]}"; do
    grep -q "^server\.${server%%=*}=" <<<"$config" || corral-tool ensemble add "$server" "${access[@]}" || return
  done
}

# The job's deadline ends the retries.
until reconcile; do sleep 1; done
