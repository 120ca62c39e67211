{{- /* A value that is not given keeps what the cluster has, so generated passwords and certificates survive upgrades. */ -}}
{{- $fullname := include "corral.fullname" . }}
{{- $namespace := include "corral.namespace" . }}
{{- range $suffix, $secret := include "corral.passwords" . | fromJson }}
{{- /* The keys of one secret share a generated password, so that the user who logs in matches the one who is accepted. */}}
{{- $generated := randAlphaNum 24 }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "corral.metadata" (dict "root" $ "suffix" (printf "-%s" $suffix) "annotations" (dict "corral/revision" $secret.revision)) | nindent 2 }}
data:
  {{- range $key, $value := $secret.data }}
  {{ $key }}: {{ default (b64enc $generated) $value | quote }}
  {{- end }}
{{- end }}
{{- range $side := list "client" "quorum" }}
{{- with index $.Values.tls $side }}{{ if and .enabled (not .existingSecret) }}
{{- $data := (lookup "v1" "Secret" $namespace (printf "%s-%s-crt" $fullname $side)).data }}
{{- if not $data }}
{{- $authority := genCA (printf "%s-%s-ca" $fullname $side) 3650 }}
{{- $service := printf "%s.%s.svc" $fullname $namespace }}
{{- $names := list (printf "*.%s" (include "corral.domain" $)) (printf "%s.%s" $service $.Values.clusterDomain) $service (printf "%s.%s" $fullname $namespace) $fullname "localhost" }}
{{- $certificate := genSignedCert $fullname (list "127.0.0.1") $names 3650 $authority }}
{{- $data = dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $certificate.Cert) "tls.key" (b64enc $certificate.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "corral.metadata" (dict "root" $ "suffix" (printf "-%s-crt" $side)) | nindent 2 }}
type: kubernetes.io/tls
data: {{- toYaml $data | nindent 2 }}
{{- end }}{{ end }}
{{- end }}
