{{- /* The member list, the hooks that make the voters the replicas, and the test that they are. */ -}}
{{- $wanted := include "corral.wanted" . | fromJson }}
{{- if $wanted.isManaged }}
{{- $ports := .Values.containerPorts }}
{{- $open := ternary $ports.tls $ports.client .Values.service.disableBaseClientPort }}
{{- $pattern := include "corral.host" (list $ "#") }}
{{- /* files/scale.sh names these fields. */}}
{{- $state := list .Values.replicaCount $pattern $open (int .Values.minServerId) (printf "%v:%v" $ports.follower $ports.election) $ports.client
  (default "false" (include "corral.scales" .)) $wanted.steps.tls $wanted.steps.auth | join " " }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "corral.metadata" (dict "root" $ "suffix" "-servers") | nindent 2 }}
data:
  servers: {{ include "corral.servers" . | quote }}
  state: {{ quote $state }}
  rollout: {{ include "corral.rollout" . }}
  surplusClaim: {{ include "corral.surplusClaim" . | quote }}
{{- /* With no replicas, the ensemble is paused and keeps its members. */}}
{{- if int .Values.replicaCount }}
{{- $phases := dict "pre" "pre-upgrade,pre-rollback" "post" "post-install,post-upgrade,post-rollback" }}
{{- if include "corral.restartsAll" . }}{{ $_ := set (set $phases "pre" "pre-rollback") "restart" "pre-upgrade" }}{{ end }}
{{- if .Values.revert }}{{ $phases = dict "revert" "pre-rollback" }}{{ end }}
{{- $prefix := include "corral.fullname" . | trunc 52 }}
{{- $timeout := int .Values.scaling.timeoutSeconds }}
{{- range $phase, $events := $phases }}
{{- $name := printf "%s-%s-scale" $prefix (ternary "post" "pre" (eq $phase "post")) }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "corral.metadata" (dict "root" $ "name" $name "component" "scaling" "annotations" (include "corral.hook" $events | fromYaml)) | nindent 2 }}
spec:
  # Kubernetes deletes the pod and its log at this deadline, so the script ends before it.
  activeDeadlineSeconds: {{ add $timeout 15 }}
  # The script retries by itself.
  backoffLimit: 0
  template: {{- include "corral.scalingPod" (dict "root" $ "phase" $phase "state" $state "timeout" $timeout) | nindent 4 }}
{{- end }}
{{- if not .Values.revert }}
{{- /* The checksum changes with every setting. It is not in the job, because kubectl apply cannot change a job that it has created. */}}
{{- $hook := set (include "corral.hook" "pre-upgrade,pre-rollback" | fromYaml) "helm.sh/hook-weight" "-1" }}
{{- $isRolling := lt (include "corral.partition" . | int) (int .Values.replicaCount) }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "corral.metadata" (dict "root" $ "suffix" "-rollout" "component" "scaling" "annotations" (omit $hook "helm.sh/hook-output-log-policy")) | nindent 2 }}
data:
  rollout: {{ ternary (include "corral.rollout" .) "" $isRolling | quote }}
{{- /* helm test --logs reads the log of a pod with the hook's name, so the test is no job, and stays until the next one. */}}
{{- $hook = set (include "corral.hook" "test" | fromYaml) "helm.sh/hook-delete-policy" "before-hook-creation" }}
{{- $test := include "corral.scalingPod" (dict "root" $ "phase" "test" "state" $state "timeout" 60) | fromYaml }}
---
apiVersion: v1
kind: Pod
metadata: {{- include "corral.metadata" (dict "root" $ "name" (print $prefix "-test") "component" "scaling" "annotations" $hook) | nindent 2 }}
spec: {{- set $test.spec "activeDeadlineSeconds" 75 | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
