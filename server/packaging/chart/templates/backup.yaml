{{- /* The scheduled backup and its volume. */ -}}
{{- $backup := include "corral.backup" . | fromJson }}
{{- if $backup.enabled }}
{{- $replicas := int .Values.replicaCount }}
{{- if not .Values.persistence.enabled }}{{ fail "backup.enabled requires persistence.enabled" }}{{ end }}
{{- if or (lt (int $backup.member) 0) (and $replicas (ge (int $backup.member) $replicas)) }}
{{- fail (printf "backup.member is %v, which is not the ordinal of a pod; set it below replicaCount" $backup.member) }}
{{- end }}
{{- if lt (int $backup.keep) 1 }}{{ fail "backup.keep is invalid; set it to 1 or more" }}{{ end }}
{{- $name := include "corral.cronJob" . }}
{{- $isServing := and (gt $replicas 0) (not .Values.revert) }}
{{- $job := dict "root" $ "ordinal" $backup.member "resources" $backup.resources "isLive" true "hasBackup" true }}
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "corral.metadata" (dict "root" $ "name" $name "component" "backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  suspend: {{ not $isServing }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: {{ int $backup.timeoutSeconds }}
      # The member may be restarting.
      backoffLimit: 2
      # A failed job and its log must outlive the delays of KubeJobFailed and CorralBackupsFail, which are 15 and 30 minutes. But as
      # long as a finished pod exists, the member's claims cannot be deleted.
      ttlSecondsAfterFinished: 3600
      template: {{- include "corral.backupPod" (merge (dict "script" (.Files.Get "files/backup.sh") "variables" (dict "KEEP" $backup.keep)) $job) | nindent 8 }}
{{- if not $backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "corral.metadata" (dict "root" $ "name" $backup.claim "component" "backup" "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
spec: {{- include "corral.claim" (list $ $backup) | nindent 2 }}
{{- $phase := lookup "v1" "PersistentVolumeClaim" (include "corral.namespace" .) $backup.claim | dig "status" "phase" "" }}
{{- if and $isServing (ne $phase "Bound") }}
{{- /* Many storage classes bind a claim only for its first pod, and --wait waits for that. A job cannot change, so its name does. */}}
{{- $template := include "corral.backupPod" (merge (dict "script" "true" "variables" dict "onlyBackup" true) $job) }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "corral.metadata" (dict "root" $ "name" (printf "%s-bind-%s" $name (sha256sum $template | trunc 5)) "component" "backup") | nindent 2 }}
spec:
  template: {{- $template | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
