{{/* A checksum that changes if an upgrade replaces the pods. It begins with a letter, so that --set does not take it for a number. */}}
{{- define "corral.rollout" -}}
r{{ include "corral.statefulSet" . | sha256sum | trunc 8 }}
{{- end }}

{{/* The lowest ordinal that Kubernetes updates by itself. */}}
{{- define "corral.partition" -}}
{{- $strategy := default dict .Values.updateStrategy }}
{{- ternary .Values.replicaCount (default dict $strategy.rollingUpdate | dig "partition" 0) (eq (get $strategy "type") "OnDelete") }}
{{- end }}

{{/*
ZooKeeper reaches a leader only by its name, so while a pod runs it, an upgrade waits out the DNS cache after each pod. Kubernetes may
wait twice as long, so with more than three pods that would exceed Helm's default timeout.
*/}}
{{- define "corral.minReadySeconds" -}}
{{- if not (or (kindIs "invalid" .Values.minReadySeconds) (eq (toString .Values.minReadySeconds) "")) }}
  {{- int .Values.minReadySeconds }}
{{- else if and (le (int .Values.replicaCount) 3) (include "corral.hasZooKeeperPod" .) (semverCompare ">=1.23-0" .Capabilities.KubeVersion.Version) }}
  {{- 35 }}
{{- end }}
{{- end }}

{{/* Not empty if a pod runs ZooKeeper. Only Corral's chart has start.sh. */}}
{{- define "corral.hasZooKeeperPod" -}}
{{- include "corral.loadInstalled" . }}
{{- range until (int .installed.replicas) }}
  {{- $pod := lookup "v1" "Pod" (include "corral.namespace" $) (printf "%s-%d" (include "corral.fullname" $) .) }}
  {{- range dig "spec" "containers" list $pod }}
    {{- if and (eq .name "zookeeper") (not (has "start.sh" (default list .command))) }}true{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Not empty if this upgrade stops all pods first. A rolling update waits for each new pod, and one pod cannot become ready without a
quorum, so it cannot repair an ensemble that is down. This requires that no pod is ready, and that a pod has to be replaced anyway.
*/}}
{{- define "corral.restartsAll" -}}
{{- $name := include "corral.fullname" . }}
{{- $namespace := include "corral.namespace" . }}
{{- $replicas := int .Values.replicaCount }}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $installed := dig "spec" "replicas" 0 $set | int }}
{{- $rollsAlone := and (eq (mul $installed $replicas) 1) (eq .Values.podManagementPolicy "Parallel") }}
{{- if and .Release.IsUpgrade $installed $replicas (not .Values.revert) (not $rollsAlone) (eq (include "corral.partition" .) "0") }}
  {{- $isOutdated := ne (dig "metadata" "annotations" "corral/rollout" "" $set) (include "corral.rollout" .) }}
  {{- range until $installed }}
    {{- with lookup "v1" "Pod" $namespace (printf "%s-%d" $name .) }}
      {{- if ne (get .metadata.labels "controller-revision-hash") (dig "status" "updateRevision" "" $set) }}{{ $isOutdated = true }}{{ end }}
    {{- end }}
  {{- end }}
  {{- if and $isOutdated (not (include "corral.hasReadyPod" .)) }}{{ include "corral.checkRestart" . }}true{{ end }}
{{- end }}
{{- end }}

{{/* Not empty if a pod of the installed StatefulSet is ready. */}}
{{- define "corral.hasReadyPod" -}}
{{- include "corral.loadInstalled" . }}
{{- range until (int .installed.replicas) }}
  {{- include "corral.isReady" (lookup "v1" "Pod" (include "corral.namespace" $) (printf "%s-%d" (include "corral.fullname" $) .)) }}
{{- end }}
{{- end }}

{{/* Not empty if this pod is ready. */}}
{{- define "corral.isReady" -}}
{{- range dig "status" "conditions" list . }}
  {{- if and (eq .type "Ready") (eq .status "True") (not $.metadata.deletionTimestamp) }}true{{ end }}
{{- end }}
{{- end }}

{{/* The chart never sets this policy, but an operator may have. */}}
{{- define "corral.checkRetention" -}}
{{- if eq (dig "persistentVolumeClaimRetentionPolicy" "whenDeleted" "" .installed) "Delete" }}
  {{- fail "no pod is ready, and the repair deletes the StatefulSet, which would delete its claims; set its persistentVolumeClaimRetentionPolicy to Retain" }}
{{- end }}
{{- end }}

{{/* Proves that a new StatefulSet gets the data of the installed one. The API server's check of immutable fields does not apply. */}}
{{- define "corral.checkRestart" -}}
{{- include "corral.loadInstalled" . }}
{{- $name := include "corral.fullname" . }}
{{- $new := include "corral.statefulSet" . | fromYaml }}
{{- $problem := "no pod is ready, so the upgrade must stop all of them" }}
{{- $remedy := "upgrade with replicaCount=0 first" }}
{{- range .installed.template.spec.volumes }}
  {{- if and (has .name (list "data" "data-log")) (hasKey . "emptyDir") }}
    {{- fail (printf "%s, which deletes their data because they have no claims; to accept that, %s" $problem $remedy) }}
  {{- end }}
{{- end }}
{{- include "corral.checkRetention" . }}
{{- if ne .installed.serviceName $new.serviceName }}
  {{- fail (printf "the headless service %s cannot change; keep service.headless.servicenameOverride" .installed.serviceName) }}
{{- end }}

{{- $claims := dict }}
{{- range $side, $spec := dict "old" .installed "new" $new }}
  {{- $names := list }}
  {{- range $spec.volumeClaimTemplates }}{{ $names = append $names .metadata.name }}{{ end }}
  {{- $_ := set $claims $side (join " " $names) }}
{{- end }}
{{- if ne $claims.old $claims.new }}
  {{- fail (printf "the claim templates [%s] cannot become [%s]; keep persistence and dataLogDir, or run helm uninstall %s and install again" $claims.old $claims.new .Release.Name) }}
{{- end }}
{{- end }}

{{/* A claim that no volume fits stays pending, and an upgrade cannot change it. An ensemble that serves can shrink instead. */}}
{{- define "corral.checkPendingClaims" -}}
{{- include "corral.loadInstalled" . }}
{{- $name := include "corral.fullname" . }}
{{- $old := dict }}
{{- range .installed.volumeClaimTemplates }}{{ $_ := set $old .metadata.name .spec }}{{ end }}
{{- $pending := list }}
{{- range $volume := include "corral.volumes" . | fromJsonArray }}
  {{- $new := include "corral.claim" (list $ .values) | fromYaml }}
  {{- if and (hasKey $old .name) (ne (toJson $new) (toJson (omit (get $old .name) "volumeMode"))) }}
    {{- range until (int $.installed.replicas) }}
      {{- $claim := printf "%s-%s-%d" $volume.name $name . }}
      {{- if eq (lookup "v1" "PersistentVolumeClaim" (include "corral.namespace" $) $claim | dig "status" "phase" "") "Pending" }}
        {{- $pending = append $pending $claim }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $pending (not (include "corral.hasReadyPod" .)) }}
  {{- include "corral.checkRetention" . }}
  {{- fail (printf "claims that are pending cannot get another class or size; run kubectl delete --ignore-not-found statefulset/%s configmap/%s-servers pvc/%s, which keeps the other claims, and try again" $name $name (join " pvc/" $pending)) }}
{{- end }}
{{- end }}
