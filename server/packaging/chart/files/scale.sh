#!/bin/bash
# The hook that makes the voters the replicas, or fails. STATE describes the target, and INSTALLED_STATE the release in the cluster.
#
# With PHASE=pre, before the StatefulSet changes, it only removes members: once their pods are deleted, the rest may be no quorum. It also
# refuses a rolling update that would cost the quorum, or that would stall. PHASE=restart takes its place if all pods are about to stop.
# With PHASE=post it also adds members, and waits until every pod serves with them. corral-tool checks each step. PHASE=test only waits.
#
# The script ends within TIMEOUT seconds. If it fails, its last line is the reason.
set -uo pipefail
# In the pattern of the host names, "#" stands for the ordinal. The third field is a client port that the network policy admits.
read -r replicas pattern open_port first_id peer_ports client_port scales tls_step sasl_step <<<"$STATE"
read -ra old <<<"${INSTALLED_STATE:-}"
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
# Records and logs why this attempt may fail. The programs add their last line in /tmp/detail.
note() {
  grep -qsxF "$1" /tmp/noted || echo "$1" | tee -a /tmp/noted
  echo "$1" >/tmp/reason
}
# A pod can seem to be missing because DNS still has its old address, usually for 30 s. So a refusal waits for that time.
refuse_if_lasting() {
  ((SECONDS < 40)) || refuse "$1"
  note "$1"
  : >/tmp/detail
  return 1
}

host() { echo "${pattern/\#/$(($1 - first_id))}"; }
pod() { host "$1" | cut -d . -f 1; }
line() { echo "$1=$(host "$1"):$peer_ports;$client_port"; }
# addresses PORT ID...
addresses() { for id in "${@:2}"; do echo "$(host "$id"):$1"; done | paste -sd,; }

# Prints the voters that one of the servers with these ids reports. The list is public, so the plaintext port is a fallback,
# unless clients can no longer reach it. A member whose line has no client port listens on the configured one.
voters() {
  {
    { [ -n "${TLS_PORT:-}" ] && corral-cli -server "$(addresses "$TLS_PORT" "$@")" -timeout 5000 config; } ||
      { [[ $open_port = "$client_port" || $PHASE = pre || $PHASE = restart ]] &&
        CLIENT_JVMFLAGS=$plain_flags corral-cli -server "$(addresses "$client_port" "$@")" -timeout 5000 config; }
  } 2>/tmp/detail | sed -En 's/^server\.(.*):participant(;?)(0\.0\.0\.0:)?([^;]*).*/\1\2\4/p' | sed "/;/!s/\$/;$client_port/" | sort -n
}

# change add|remove MEMBER
change() {
  note "waiting to $1 pod $(pod "${2%%=*}"); kubectl describe pod and kubectl logs show its state"
  corral-tool ensemble "$@" --hosts "$(addresses "${TLS_PORT:-$client_port}" "${ids[@]}")" --auth "super:${CORRAL_SUPER_PASSWORD:-}" \
    --timeout 60s >/tmp/detail 2>&1 && cat /tmp/detail
}

# Prints down, leaderless or serving. A member that listens counts as serving if this hook can query none, as with a new CA.
condition() {
  case $(nc -w 2 "$(host "$1")" "$client_port" <<<srvr 2>/dev/null) in
  *'Mode: read-only'* | *'not currently serving'*) echo leaderless ;;
  *Mode:*) echo serving ;;
  *)
    if ! nc -z -w 2 "$(host "$1")" "${old[2]:-$open_port}" 2>/dev/null; then
      echo down
    elif [ -z "$present" ] || voters "$1" >/dev/null; then
      echo serving
    else
      echo leaderless
    fi
    ;;
  esac
}

# A rollback renders no templates, and some tools render without access to the cluster, so this repeats the main checks of _transition.tpl.
check_transition() {
  local ordinal running=0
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

# Kubernetes replaces the pods from the highest ordinal down. It waits for each new pod, but ignores the state of the lower ones, so
# the first step is the one with the fewest members.
check_rollout() {
  local id kept=() serving=() leaderless=() down=()
  [[ $PHASE = restart || (-n $ROLLOUT && $ROLLOUT != "${INSTALLED_ROLLOUT:-}") ]] || return 0

  for id in "${ids[@]:0:${old[0]:-$replicas}}"; do
    [ -z "$present" ] || grep -q "^$id=" <<<"$present" || continue
    kept+=("$(pod "$id")")
    case $(condition "$id") in
    serving) serving+=("${kept[-1]}") ;;
    leaderless) leaderless+=("${kept[-1]}") ;;
    down) down+=("${kept[-1]}") ;;
    esac
  done

  # There may be no pod yet: Argo CD also runs this hook before an installation.
  [[ ${#kept[@]} = 0 || (${#serving[@]} = 0 && ($PHASE = restart || -z ${INSTALLED_STATE:-})) ]] && return
  local first=${kept[-1]} quorum=$((${#kept[@]} / 2 + 1)) word=${INSTALLED_ROLLOUT:-once}
  local override="accept an outage with --set scaling.allowOutage=$word"

  if [ "$PHASE" = restart ]; then
    [ "$ALLOWED_OUTAGE" = "$word" ] || refuse "no pod was ready, but ${serving[0]} serves; repeat the upgrade, or $override"
  elif [[ $POLICY = OrderedReady && ${#down[@]} != 0 ]]; then
    refuse_if_lasting "pod ${down[0]} is down, which stalls a rolling update with OrderedReady; repair it, or repeat this with --no-hooks, \
without --wait and with the installed replicaCount, and then run kubectl delete pod ${down[*]}"
  elif [ ${#serving[@]} = 0 ]; then
    # The first new pod may complete a quorum.
    [[ ${#kept[@]} = 1 || (" ${down[*]} " = *" $first "* && ${#leaderless[@]} = $((quorum - 1))) ]] ||
      refuse_if_lasting "no pod serves clients, so a rolling update would stall after pod $first; $stop"
  elif ((${#kept[@]} > 2)) && [ "$ALLOWED_OUTAGE" != "$word" ]; then
    local others=${#serving[@]} missing=("${down[@]}" "${leaderless[@]}")
    [ "${serving[-1]}" != "$first" ] || others=$((others - 1))
    ((others >= quorum)) || refuse_if_lasting "a restart of pod $first would cost the quorum, because these pods do not serve: \
${missing[*]}; repair them, or $override, or with helm rollback --no-hooks"
  fi
}

# An ensemble that is down must not block the upgrade that repairs it, unless that deletes pods.
check_unreachable() {
  check_rollout || return
  if ((${old[0]:-0} > replicas)) || getent hosts "$(host $((first_id + replicas)))" >/dev/null; then
    refuse_if_lasting "no pod serves this hook, so it cannot remove members; keep replicaCount until they serve. If they never have, $stop"
  fi
}

reconcile() {
  local present id voter
  # A standalone ZooKeeper may still publish the voters of an ensemble that it once belonged to.
  if [[ $PHASE = pre && $(nc -w 10 "$(host "$first_id")" "$open_port" <<<srvr 2>&1) = *'Mode: standalone'* ]]; then return; fi
  if ! present=$(voters "${ids[@]}"); then
    present=
    if [[ $PHASE = pre || $PHASE = restart ]]; then check_unreachable; return; fi
    note "no pod serves clients; read their logs, and on retained claims start with the previous replicaCount and ports"
    return 1
  fi

  for voter in $present; do
    [ "$voter" = "$(line "${voter%%=*}")" ] ||
      refuse "the voter $voter is not a pod with these values; restore minServerId, clusterDomain, containerPorts and zooServers"
  done
  if [[ $scales != true && -n $present && $present != "$wanted" ]]; then
    refuse "the static voters are not the $replicas replicas; restore replicaCount, and set scaling.enabled=true before you change it"
  fi

  if [[ $PHASE = pre || $PHASE = restart ]]; then check_rollout || return; fi
  if [ "$PHASE" != test ]; then
    for voter in $(tac <<<"$present"); do grep -qxF "$voter" <<<"$wanted" || change remove "${voter%%=*}" || return; done
  fi
  [[ $PHASE = post || $PHASE = test ]] || return 0

  if [ "$PHASE" = post ]; then
    for voter in $wanted; do grep -qxF "$voter" <<<"$present" || change add "$voter" || return; done
  fi
  for id in "${ids[@]}"; do
    note "waiting for pod $(pod "$id") to serve with $replicas voters; kubectl describe pod and kubectl logs show its state"
    [ "$(voters "$id")" = "$wanted" ] || return
  done
  echo "every pod serves clients, and the voters are exactly these pods"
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

name=${pattern%%-\#*}
stop="run kubectl delete statefulset/$name configmap/$name-servers, which deletes the pods and any data that is not on retained claims, and try again"
: >/tmp/detail
echo "no pod has answered" >/tmp/reason

# The job's deadline includes the time to pull the image. The runtime has written this file before that.
age=$((EPOCHSECONDS - $(stat -c %Y /etc/resolv.conf)))
((age >= 0 && age < TIMEOUT)) || age=0
sleep $((TIMEOUT - age)) &
until reconcile; do sleep 1; done &
worker=$!

wait -n -p ended
status=$?
[ "${ended:-}" != "$worker" ] || exit $status
kill "$worker"
detail=$(tail -n 1 /tmp/detail)
refuse "timed out after $TIMEOUT s: $(</tmp/reason)${detail:+ ($detail)}"
