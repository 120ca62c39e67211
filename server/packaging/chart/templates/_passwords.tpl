{{/*
The chart's password secrets as JSON, by suffix. In "data", a password that is still to be generated is empty. "revision" is the
revision of the release that last changed a password. It restarts the pods, where a checksum would permit offline guessing.
*/}}
{{- define "corral.passwords" -}}
{{- $secrets := dict }}
{{- if and (include "corral.scales" .) (not .Values.scaling.existingSecret) }}
{{- $_ := set $secrets "scaling" (dict "super-password" .Values.scaling.password) }}
{{- end }}
{{- with .Values.auth.client }}{{ if and .enabled (not .existingSecret) }}
{{- $_ := set $secrets "client-auth" (dict "client-password" .clientPassword "server-password" .serverPasswords) }}
{{- end }}{{ end }}
{{- with .Values.auth.quorum }}{{ if and .enabled (not .existingSecret) }}
{{- $_ := set $secrets "quorum-auth" (dict "quorum-learner-password" .learnerPassword "quorum-server-password" .serverPasswords) }}
{{- end }}{{ end }}
{{- range $side := list "client" "quorum" }}
{{- with index $.Values.tls $side }}{{ if and .enabled (not .passwordsSecretName) }}
{{- $_ := set $secrets (printf "%s-tls-pass" $side) (dict "keystore-password" .keystorePassword "truststore-password" .truststorePassword) }}
{{- end }}{{ end }}
{{- end }}
{{- range $suffix, $given := $secrets }}
  {{- $stored := lookup "v1" "Secret" (include "corral.namespace" $) (include "corral.secret" (list $ "" $suffix)) }}
  {{- $revision := dig "metadata" "annotations" "corral/revision" (toString $.Release.Revision) $stored }}
  {{- $data := dict }}
  {{- range $key, $value := $given }}
    {{- $old := dig "data" $key "" $stored }}
    {{- $new := ternary $old (ternary (int64 $value) $value (kindIs "float64" $value) | toString | b64enc) (empty $value) }}
    {{- if ne $new $old }}{{ $revision = toString $.Release.Revision }}{{ end }}
    {{- $_ := set $data $key $new }}
  {{- end }}
  {{- $_ := set $secrets $suffix (dict "data" $data "revision" $revision) }}
{{- end }}
{{- toJson $secrets }}
{{- end }}

{{/* The variables with passwords, each with the name and the key of its secret. */}}
{{- define "corral.passwordVariables" -}}
{{- if include "corral.scales" . }}
CORRAL_SUPER_PASSWORD: {name: {{ include "corral.secret" (list $ .Values.scaling.existingSecret "scaling") | quote }}, key: super-password}
{{- end }}
{{- if .Values.auth.client.enabled }}
{{- $name := include "corral.secret" (list $ .Values.auth.client.existingSecret "client-auth") | quote }}
ZOO_CLIENT_PASSWORD: {name: {{ $name }}, key: client-password}
ZOO_SERVER_PASSWORDS: {name: {{ $name }}, key: server-password}
{{- end }}
{{- if .Values.auth.quorum.enabled }}
{{- $name := include "corral.secret" (list $ .Values.auth.quorum.existingSecret "quorum-auth") | quote }}
ZOO_QUORUM_LEARNER_PASSWORD: {name: {{ $name }}, key: quorum-learner-password}
ZOO_QUORUM_SERVER_PASSWORDS: {name: {{ $name }}, key: quorum-server-password}
{{- end }}
{{- range $side, $tls := pick .Values.tls "client" "quorum" }}{{ if .enabled }}
{{- $name := include "corral.secret" (list $ .passwordsSecretName (printf "%s-tls-pass" $side)) | quote }}
ZOO_TLS_{{ upper $side }}_KEYSTORE_PASSWORD: {name: {{ $name }}, key: {{ default "keystore-password" .passwordsSecretKeystoreKey | quote }}}
ZOO_TLS_{{ upper $side }}_TRUSTSTORE_PASSWORD: {name: {{ $name }}, key: {{ default "truststore-password" .passwordsSecretTruststoreKey | quote }}}
{{- end }}{{ end }}
{{- end }}

{{/* A checksum of the user's zoo.cfg without its passwords. If it has any, the revision that last changed the file follows. */}}
{{- define "corral.configurationVersion" -}}
{{- $file := tpl .Values.configuration $ }}
{{- $public := regexReplaceAll `(?i)(password|superDigest)(\\\r?\n|.)*` $file "" }}
{{- $version := sha256sum $public }}
{{- if ne $public $file }}
  {{- $stored := lookup "v1" "ConfigMap" (include "corral.namespace" $) (include "corral.fullname" $) }}
  {{- $version = print $version "-" .Release.Revision }}
  {{- if eq $file (dig "data" "zoo.cfg" "" $stored) }}{{ $version = dig "metadata" "annotations" "corral/version" $version $stored }}{{ end }}
{{- end }}
{{- $version }}
{{- end }}
