{{- if and .Values.configuration (not .Values.existingConfigmap) }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "corral.metadata" (dict "root" $ "annotations" (dict "corral/version" (include "corral.configurationVersion" .))) | nindent 2 }}
data:
  zoo.cfg: {{ tpl .Values.configuration $ | quote }}
{{- end }}
{{- with include "corral.warnings" . | trim }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "corral.metadata" (dict "root" $ "suffix" "-warnings") | nindent 2 }}
data:
  warnings: {{ replace "WARNING: " "" . | quote }}
{{- end }}
{{- range .Values.extraDeploy }}
---
{{ include "corral.render" (list $ .) }}
{{- end }}
