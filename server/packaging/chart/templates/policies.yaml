{{- $selector := dict "matchLabels" (include "corral.selector" (list $ "zookeeper") | fromYaml) | toJson }}
{{- $ports := .Values.containerPorts }}
{{- if .Values.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "corral.metadata" (dict "root" $ "name" .Values.serviceAccount.name "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: {{ default false .Values.serviceAccount.automountServiceAccountToken }}
{{- end }}
{{- with .Values.pdb }}{{ if .create }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "corral.metadata" (dict "root" $) | nindent 2 }}
spec:
  {{- if .minAvailable }}
  minAvailable: {{ .minAvailable }}
  {{- else }}
  maxUnavailable: {{ default "1" (toString .maxUnavailable) }}
  {{- end }}
  selector: {{ $selector }}
{{- end }}{{ end }}
{{- with .Values.networkPolicy }}{{ if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "corral.metadata" (dict "root" $) | nindent 2 }}
spec:
  podSelector: {{ $selector }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: {{ $ports.follower }}}, {port: {{ $ports.election }}}]
      from: [{podSelector: {{ $selector }}}]
    - ports:
        {{- if not $.Values.service.disableBaseClientPort }}
        - port: {{ $ports.client }}
        {{- end }}
        {{- if $.Values.tls.client.enabled }}
        - port: {{ $ports.tls }}
        {{- end }}
        {{- if $.Values.metrics.enabled }}
        - port: {{ $ports.metrics }}
        {{- end }}
      {{- if not .allowExternal }}
      from:
        - podSelector:
            matchLabels: {{- omit (include "corral.selector" (list $ "zookeeper") | fromYaml) "app.kubernetes.io/component" | toYaml | nindent 14 }}
        - podSelector:
            matchLabels: { {{ include "corral.fullname" $ }}-client: "true" }
        {{- if .ingressNSMatchLabels }}
        - namespaceSelector: {matchLabels: {{ toJson .ingressNSMatchLabels }}}
          podSelector: {matchLabels: {{ toJson .ingressNSPodMatchLabels }}}
        {{- end }}
      {{- end }}
    {{- with .extraIngress }}
    {{- include "corral.render" (list $ .) | nindent 4 }}
    {{- end }}
  egress:
    {{- if .allowExternalEgress }}
    - {}
    {{- else }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    - to: [{podSelector: {{ $selector }}}]
    {{- with .extraEgress }}
    {{- include "corral.render" (list $ .) | nindent 4 }}
    {{- end }}
    {{- end }}
{{- end }}{{ end }}
