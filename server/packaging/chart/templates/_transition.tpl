{{/*
Refuses an upgrade that a rolling update cannot carry out. Takes (list $ wanted).

The wanted settings must be compatible with those of every ready pod. An unfinished rollout therefore blocks the next step, while a
paused or broken release can always be corrected.
*/}}
{{- define "corral.checkTransition" -}}
{{- $ := first . }}
{{- $new := last . }}
{{- $name := include "corral.fullname" $ }}
{{- $namespace := include "corral.namespace" $ }}
{{- $replicas := int $.Values.replicaCount }}
{{- $scales := include "corral.scales" $ }}
{{- $pause := "stop the ensemble first, by an upgrade with replicaCount=0" }}
{{- include "corral.loadInstalled" $ }}
{{- $servers := lookup "v1" "ConfigMap" $namespace (print $name "-servers") | dig "data" "servers" "" }}
{{- $surplus := include "corral.surplusClaim" $ }}
{{- if and $surplus (not $scales) (ne $replicas (int $.installed.replicas)) $new.isManaged }}
  {{- fail (printf "the claim %s may have writes that %d static members lack; raise replicaCount and shrink with scaling.enabled=true, or delete the claim if it is obsolete" $surplus $replicas) }}
{{- end }}
{{- $hasClaim := or (not $.Values.persistence.enabled) $.Values.persistence.existingClaim }}
{{- range until $replicas }}{{ $hasClaim = or $hasClaim (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name .)) }}{{ end }}
{{- if and $surplus (not $hasClaim) }}
  {{- fail (printf "all replicas would start empty beside the claim %s; install the previous replicaCount, or delete the claim if it is obsolete" $surplus) }}
{{- end }}
{{- range until (int $.installed.replicas) }}
  {{- $pod := lookup "v1" "Pod" $namespace (printf "%s-%d" $name .) }}
  {{- if include "corral.isReady" $pod }}
    {{- $where := print "pod " $pod.metadata.name }}
    {{- $container := dict }}
    {{- range $pod.spec.containers }}{{ if eq .name "zookeeper" }}{{ $container = . }}{{ end }}{{ end }}
    {{- $volumes := dict }}
    {{- range $pod.spec.volumes }}{{ $_ := set $volumes .name . }}{{ end }}
    {{- $file := "" }}
    {{- with dig "config" "configMap" "name" "" $volumes }}{{ $file = lookup "v1" "ConfigMap" $namespace . | dig "data" "zoo.cfg" "" }}{{ end }}
    {{- $old := include "corral.settings" (list $ $container (ne $file "") $file $servers) | fromJson }}
    {{- $hasPeers := gt (max (len $old.members) (len $new.members)) 1 }}

    {{- $true := list "true" "yes" "1" }}
    {{- $endsLogins := and (has (get $old.env "ZOO_ENABLE_AUTH" | lower) $true) (not (has (get $new.env "ZOO_ENABLE_AUTH" | lower) $true)) }}
    {{- if and $endsLogins (not (contains "ALLOW_ANONYMOUS_LOGIN" (toJson $.Values.extraEnvVars))) }}
      {{- fail (printf "%s has logins, which these values would disable; pass your values or --reuse-values, or confirm it with ALLOW_ANONYMOUS_LOGIN=yes in extraEnvVars" $where) }}
    {{- end }}
    {{- if and $old.reconfigures (not $new.reconfigures) }}
      {{- fail (printf "%s stores its members, so reconfiguration cannot be disabled; keep scaling.enabled=true, or reconfigEnabled=true in your zoo.cfg" $where) }}
    {{- end }}
    {{- if and $scales $old.reconfigures (eq (get $old.env "ZOO_SERVERS") $servers) }}
      {{- if and $old.members (ne (first $old.members | toString) (first $new.members)) }}
        {{- fail (printf "the running member %s cannot become %s; keep minServerId, clusterDomain and containerPorts" (first $old.members) (first $new.members)) }}
      {{- end }}
    {{- else if and $hasPeers (not $old.hasHiddenMembers) (not $new.hasHiddenMembers) (ne (sortAlpha $old.members | toJson) (sortAlpha $new.members | toJson)) }}
      {{- fail (printf "%s has the static members [%s], which a rolling update cannot change; keep replicaCount, zooServers, minServerId, clusterDomain and containerPorts, and scale once scaling.enabled=true is rolled out" $where (join " " $old.members)) }}
    {{- else if and $old.members (not $new.members) (not $new.hasHiddenMembers) (eq (get $old.keys "standaloneEnabled") "false") }}
      {{- fail (printf "%s is a member and cannot become standalone; add standaloneEnabled=false and server.%s to your zoo.cfg" $where (first $old.members)) }}
    {{- end }}
    {{- if and $surplus $scales (not $old.reconfigures) }}
      {{- fail (printf "the claim %s is left over from a larger ensemble, and could outvote the present one later; delete it. If ZooKeeper was shrunk, also set CORRAL_DROP_VOTERS=true in extraEnvVars for this upgrade" $surplus) }}
    {{- end }}
    {{- if and (or $new.isManaged $new.reconfigures) (ne (get $old.keys "clientPort") (get $new.keys "clientPort")) }}
      {{- fail (printf "the client port %s of %s is part of the membership; keep containerPorts.client, and change service.ports.client instead" (get $old.keys "clientPort") $where) }}
    {{- end }}
    {{- if ne (empty $old.keys.dataLogDir) (empty $new.keys.dataLogDir) }}
      {{- fail (printf "dataLogDir cannot be added or removed, because the transaction log of %s would not move; keep it, or move the logs and install the release again" $where) }}
    {{- end }}

    {{- if $hasPeers }}
      {{- if eq (get $old.env "CORRAL_REVERT") "true" }}
        {{- fail (printf "%s is reverted, so a restarted server would find no quorum; %s" $where $pause) }}
      {{- end }}
      {{- range $section, $step := $new.steps }}
        {{- $from := get $old.steps $section | int }}
        {{- if gt (max (sub $step $from) (sub $from $step)) 1 }}
          {{- fail (printf "%s.quorum cannot go from step %d on %s to step %v; roll out %s.quorum.enabled=true with %s.quorum.step=%d next, or %s" $section $from $where $step $section $section (add $from (ternary 1 -1 (gt (int $step) $from))) $pause) }}
        {{- end }}
      {{- end }}
      {{- if and $old.steps.auth $.Values.auth.quorum.enabled }}{{ include "corral.checkLogins" (list $ $pod $old.env $new.env $pause) }}{{ end }}
      {{- $certificates := dig "quorum-certificates" "secret" "secretName" "" $volumes }}
      {{- if and $certificates $.Values.tls.quorum.enabled (gt (max $old.steps.tls $new.steps.tls) 1) }}
        {{- $from := lookup "v1" "Secret" $namespace $certificates | dig "data" "ca.crt" "" | b64dec | trim }}
        {{- $secret := include "corral.secret" (list $ $.Values.tls.quorum.existingSecret "quorum-crt") }}
        {{- $to := lookup "v1" "Secret" $namespace $secret | dig "data" "ca.crt" "" | b64dec | trim }}
        {{- if or (not (or (contains $from $to) (contains $to $from))) (not (or $to $.Values.tls.quorum.existingSecret)) }}
          {{- fail (printf "%s does not trust the CA of the secret %s; roll out a ca.crt with both CAs, or %s" $where $secret $pause) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* A running pod and an updated one must accept each other's quorum login. Takes (list $ pod oldEnv newEnv remedy). */}}
{{- define "corral.checkLogins" -}}
{{- $ := first . }}
{{- $pod := index . 1 }}
{{- $remedy := last . }}
{{- $namespace := include "corral.namespace" $ }}
{{- $old := dict "env" (index . 2) }}
{{- $new := dict "env" (index . 3) "data" (include "corral.passwords" $ | fromJson | dig "quorum-auth" "data" dict) }}
{{- with $.Values.auth.quorum.existingSecret }}{{ $_ := set $new "data" (lookup "v1" "Secret" $namespace (tpl . $)).data }}{{ end }}
{{- $secrets := list }}
{{- range $pod.spec.containers }}{{ range .env }}{{ $secrets = append $secrets (dig "valueFrom" "secretKeyRef" "name" "" .) }}{{ end }}{{ end }}
{{- range $pod.spec.volumes }}{{ range dig "projected" "sources" list . }}{{ $secrets = append $secrets (dig "secret" "name" "" .) }}{{ end }}{{ end }}
{{- range $secrets | compact | uniq }}
  {{- with (lookup "v1" "Secret" $namespace .).data }}{{ if hasKey . "quorum-learner-password" }}{{ $_ := set $old "data" . }}{{ end }}{{ end }}
{{- end }}
{{- if and $old.data $new.data }}
  {{- range list (list $old $new) (list $new $old) }}
    {{- $learner := first . }}
    {{- $passwords := regexFindAll `[^;,\s]+` (get (last .).data "quorum-server-password" | b64dec) -1 }}
    {{- $accepted := dict }}
    {{- range regexFindAll `[^;,\s]+` (get (last .).env "ZOO_QUORUM_SERVER_USERS") (len $passwords) }}
      {{- $_ := set $accepted . (first $passwords) }}{{ $passwords = rest $passwords }}
    {{- end }}
    {{- if ne (get $accepted (get $learner.env "ZOO_QUORUM_LEARNER_USER")) (get $learner.data "quorum-learner-password" | b64dec | trim) }}
      {{- fail (printf "pod %s and an updated pod would reject each other's auth.quorum login; add a server user, switch the learner to it and remove the old user in three upgrades, or %s" $pod.metadata.name $remedy) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The name of the first retained claim beyond the replicas, if there is one. */}}
{{- define "corral.surplusClaim" -}}
{{- $found := "" }}
{{- range until 7 }}
  {{- $claim := printf "data-%s-%d" (include "corral.fullname" $) (add $.Values.replicaCount .) }}
  {{- if and (not $found) (lookup "v1" "PersistentVolumeClaim" (include "corral.namespace" $) $claim) }}{{ $found = $claim }}{{ end }}
{{- end }}
{{- $found }}
{{- end }}

{{/* A revert runs no hooks, so it must convert every member. */}}
{{- define "corral.checkRevert" -}}
{{- include "corral.loadInstalled" . }}
{{- $installed := int .installed.replicas }}
{{- $surplus := include "corral.surplusClaim" . }}
{{- if and $installed (ne $installed (int .Values.replicaCount)) }}
  {{- fail (printf "a revert cannot change replicaCount from %d; keep all other values with --reuse-values" $installed) }}
{{- else if and (not $installed) $surplus }}
  {{- fail (printf "the claim %s may have writes that the reverted members lack; start the ensemble before you revert it" $surplus) }}
{{- end }}
{{- /* A pod that refuses to end sessions would stall the rollout. Settings in other resources are not checked. */}}
{{- $running := lookup "apps/v1" "StatefulSet" (include "corral.namespace" .) (include "corral.fullname" .) | dig "spec" dict | toJson }}
{{- if and $installed (not (regexMatch "sessionPassword|envFrom" $running)) (not .Values.configuration) (not .Values.existingConfigmap) }}
  {{- fail "ZooKeeper cannot verify secret session passwords; first roll out ZOO_CFG_sessionPassword_secrets=public in extraEnvVars, and wait for maxSessionTimeout" }}
{{- end }}
{{- end }}
