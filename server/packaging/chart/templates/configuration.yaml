{{- if and .Values.configuration (not .Values.existingConfigmap) }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "corral.metadata" (dict "root" $ "annotations" (dict "corral/version" (include "corral.configurationVersion" .))) | nindent 2 }}
data:
  zoo.cfg: {{ tpl .Values.configuration $ | quote }}
{{- end }}
{{- range .Values.extraDeploy }}
---
{{ include "corral.render" (list $ .) }}
{{- end }}
