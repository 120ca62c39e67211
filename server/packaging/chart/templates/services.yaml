{{- $service := .Values.service }}
{{- range $isHeadless := list true false }}
---
apiVersion: v1
kind: Service
{{- if $isHeadless }}
metadata: {{- include "corral.metadata" (dict "root" $ "name" (include "corral.headless" $) "annotations" $service.headless.annotations) | nindent 2 }}
spec:
  clusterIP: None
  # The members must find each other before any of them is ready.
  publishNotReadyAddresses: true
{{- else }}
metadata: {{- include "corral.metadata" (dict "root" $ "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type }}
  {{- $keys := list "clusterIP" "sessionAffinity" "sessionAffinityConfig" }}
  {{- if ne $service.type "ClusterIP" }}{{ $keys = append $keys "externalTrafficPolicy" }}{{ end }}
  {{- if eq $service.type "LoadBalancer" }}{{ $keys = concat $keys (list "loadBalancerIP" "loadBalancerSourceRanges") }}{{ end }}
  {{- range $key := $keys }}
  {{- with index $service $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}
  selector: {{- include "corral.selector" (list $ "zookeeper") | nindent 4 }}
  ports:
    {{- range $port := list (ternary "" "client" $service.disableBaseClientPort) (ternary "tls" "" $.Values.tls.client.enabled) | compact }}
    {{- $name := ternary "client-tls" "client" (eq $port "tls") }}
    - name: tcp-{{ $name }}
      port: {{ index $service.ports $port }}
      targetPort: {{ $name }}
      {{- if and (not $isHeadless) (ne $service.type "ClusterIP") (index $service.nodePorts $port) }}
      nodePort: {{ index $service.nodePorts $port }}
      {{- end }}
    {{- end }}
    {{- if $isHeadless }}
    - {name: tcp-follower, port: {{ $service.ports.follower }}, targetPort: follower}
    - {name: tcp-election, port: {{ $service.ports.election }}, targetPort: election}
    {{- else if $service.extraPorts }}
    {{- include "corral.render" (list $ $service.extraPorts) | nindent 4 }}
    {{- end }}
{{- end }}
