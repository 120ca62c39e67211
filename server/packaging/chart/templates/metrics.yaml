{{- if .Values.metrics.enabled }}
apiVersion: v1
kind: Service
metadata: {{- include "corral.metadata" (dict "root" $ "suffix" "-metrics" "component" "metrics" "annotations" .Values.metrics.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.metrics.service.type }}
  # A member without a quorum is not ready, but must be scraped.
  publishNotReadyAddresses: true
  selector: {{- include "corral.selector" (list $ "zookeeper") | nindent 4 }}
  ports:
    - {name: http-metrics, port: {{ .Values.metrics.service.port }}, targetPort: metrics}
{{- with .Values.metrics.serviceMonitor }}{{ if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "corral.metadata" (dict "root" $ "namespace" .namespace "component" "metrics" "labels" .additionalLabels) | nindent 2 }}
spec:
  {{- with .jobLabel }}
  jobLabel: {{ quote . }}
  {{- end }}
  namespaceSelector:
    matchNames: [{{ include "corral.namespace" $ | quote }}]
  selector:
    matchLabels: {{- include "corral.render" (list $ (merge (include "corral.selector" (list $ "metrics") | fromYaml) (default dict .selector))) | nindent 6 }}
  endpoints:
    - port: http-metrics
      path: /metrics
      {{- /* By default, `instance` is the pod's address, so a replaced pod would begin new series and hide a counter's increase. */}}
      {{- $instance := dict "action" "replace" "sourceLabels" (list "__meta_kubernetes_namespace" "__meta_kubernetes_pod_name") "separator" "/" "targetLabel" "instance" }}
      relabelings: {{ prepend (default list .relabelings) $instance | toJson }}
      {{- range $key, $value := pick . "interval" "scrapeTimeout" "metricRelabelings" "honorLabels" "scheme" "tlsConfig" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
{{- end }}{{ end }}
{{- with .Values.metrics.prometheusRule }}{{ if .enabled }}
{{- /* The job does not identify a release: jobLabel changes it, and another namespace may have the same one. */}}
{{- $release := printf "namespace=\"%s\",service=\"%s-metrics\"" (include "corral.namespace" $) (include "corral.fullname" $) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "corral.metadata" (dict "root" $ "namespace" .namespace "component" "metrics" "labels" .additionalLabels) | nindent 2 }}
spec:
  groups:
    {{- ($.Files.Get "files/alerts.yml" | replace "job=\"corral\"" $release | replace "job!=\"\"" $release | fromYaml).groups | toYaml | nindent 4 }}
    {{- if (include "corral.backup" $ | fromJson).enabled }}
    {{- $cronJob := printf "{namespace=\"%s\",cronjob=\"%s\"}" (include "corral.namespace" $) (include "corral.cronJob" $) }}
    - name: corral-backup
      rules:
        - alert: CorralBackupsFail
          # This suits every schedule. A CronJob has no successful time before its first success. The last term covers jobs
          # that succeed, but follow each other without a pause.
          expr: >-
            max by (namespace, cronjob) (kube_cronjob_status_last_schedule_time{{ $cronJob }})
            > max by (namespace, cronjob) (kube_cronjob_status_last_successful_time{{ $cronJob }} or kube_cronjob_created{{ $cronJob }})
            unless on (namespace, cronjob) changes(kube_cronjob_status_last_successful_time{{ $cronJob }}[3m]) > 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: no job of the CronJob {{ include "corral.namespace" $ }}/{{ include "corral.cronJob" $ }} has succeeded since a backup was due
            runbook: docs/kubernetes.md#back-up
    {{- end }}
    {{- with .rules }}
    - name: {{ include "corral.fullname" $ }}-additional
      rules: {{- include "corral.render" (list $ .) | nindent 8 }}
    {{- end }}
{{- end }}{{ end }}
{{- with .Values.metrics.dashboard }}{{ if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "corral.metadata" (dict "root" $ "suffix" "-dashboard" "namespace" .namespace "component" "metrics" "labels" .labels) | nindent 2 }}
data:
  corral.json: {{ $.Files.Get "files/grafana.json" | quote }}
{{- end }}{{ end }}
{{- end }}
