{{- $spec := include "corral.statefulSet" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "corral.metadata" (dict "root" $ "annotations" (dict "corral/rollout" (include "corral.rollout" .))) | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit }}
  {{- with include "corral.minReadySeconds" . }}
  minReadySeconds: {{ . }}
  {{- end }}
  {{- $spec }}
{{- if include "corral.restartsAll" . }}
{{- /*
A hook with the StatefulSet's name makes Helm delete the installed one, which stops its pods and keeps its claims. The upgrade then
creates it again. This needs no permission that the user of Helm lacks, as a job that deletes pods would.
*/}}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-weight" "1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "corral.metadata" (dict "root" $ "annotations" $hook) | nindent 2 }}
spec:
  replicas: 0
  {{- $spec }}
{{- end }}
