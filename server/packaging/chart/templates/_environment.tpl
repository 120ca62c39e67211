{{/* The env and envFrom of a server. Even a single replica is an ensemble, so a member's data is never served standalone. */}}
{{- define "corral.environment" -}}
{{- $ports := .Values.containerPorts }}
{{- $variables := dict
  "ZOO_DATA_LOG_DIR" .Values.dataLogDir
  "ZOO_PORT_NUMBER" $ports.client
  "ZOO_ADMIN_SERVER_PORT_NUMBER" $ports.adminServer
  "ZOO_CFG_standaloneEnabled" "false"
  "ZOO_TICK_TIME" .Values.tickTime
  "ZOO_INIT_LIMIT" .Values.initLimit
  "ZOO_SYNC_LIMIT" .Values.syncLimit
  "ZOO_PRE_ALLOC_SIZE" .Values.preAllocSize
  "ZOO_SNAPCOUNT" .Values.snapCount
  "ZOO_MAX_CLIENT_CNXNS" .Values.maxClientCnxns
  "ZOO_MAX_SESSION_TIMEOUT" .Values.maxSessionTimeout
  "ZOO_4LW_COMMANDS_WHITELIST" .Values.fourlwCommandsWhitelist
  "ZOO_LISTEN_ALLIPS_ENABLED" .Values.listenOnAllIPs
  "ZOO_AUTOPURGE_INTERVAL" .Values.autopurge.purgeInterval
  "ZOO_AUTOPURGE_RETAIN_COUNT" .Values.autopurge.snapRetainCount
  "ZOO_LOG_LEVEL" .Values.logLevel
  "ZOO_ENABLE_AUTH" .Values.auth.client.enabled
  "ALLOW_ANONYMOUS_LOGIN" (ternary "" true .Values.auth.client.enabled)
  "JVMFLAGS" .Values.jvmFlags
  "CORRAL_REVERT" .Values.revert }}
{{- if include "corral.scales" . }}
{{- $_ := set $variables "ZOO_RECONFIG_ENABLED" "yes" }}
{{- else }}
{{- $_ := set $variables "ZOO_SERVERS" (default (include "corral.servers" .) (tpl (default "" .Values.zooServers) $)) }}
{{- end }}
{{- if .Values.metrics.enabled }}
{{- $_ := merge $variables (dict "ZOO_ENABLE_PROMETHEUS_METRICS" "yes" "ZOO_PROMETHEUS_METRICS_PORT_NUMBER" $ports.metrics) }}
{{- end }}
{{- with .Values.auth.client }}{{ if .enabled }}
{{- $_ := merge $variables (dict "ZOO_CLIENT_USER" .clientUser "ZOO_SERVER_USERS" .serverUsers) }}
{{- end }}{{ end }}
{{- with .Values.auth.quorum }}{{ if .enabled }}
{{- $_ := merge $variables (dict "ZOO_ENABLE_QUORUM_AUTH" "yes" "ZOO_QUORUM_LEARNER_USER" .learnerUser "ZOO_QUORUM_SERVER_USERS" .serverUsers) }}
{{- if has (int .step) (list 1 2) }}
{{- $_ := merge $variables (dict "ZOO_CFG_quorum_auth_serverRequireSasl" "false" "ZOO_CFG_quorum_auth_learnerRequireSasl" (eq (int .step) 2 | toString)) }}
{{- end }}
{{- end }}{{ end }}
{{- if .Values.tls.client.enabled }}
{{- $_ := merge $variables (dict "ZOO_TLS_PORT_NUMBER" $ports.tls "ZOO_TLS_CLIENT_AUTH" .Values.tls.client.auth) }}
{{- end }}
{{- with .Values.tls.quorum }}{{ if .enabled }}
{{- $_ := set $variables "ZOO_TLS_QUORUM_CLIENT_AUTH" .auth }}
{{- if has (int .step) (list 1 2) }}
{{- $_ := merge $variables (dict "ZOO_CFG_portUnification" "true" "ZOO_CFG_sslQuorum" (eq (int .step) 2 | toString)) }}
{{- end }}
{{- end }}{{ end }}
{{- range list (ternary "client" "" .Values.tls.client.enabled) (ternary "quorum" "" .Values.tls.quorum.enabled) | compact }}
{{- $_ := set $variables (printf "ZOO_TLS_%s_ENABLE" (upper .)) "yes" }}
{{- $_ := set $variables (printf "ZOO_TLS_%s_KEYSTORE_FILE" (upper .)) (printf "/stores/%s.keystore" .) }}
{{- $_ := set $variables (printf "ZOO_TLS_%s_TRUSTSTORE_FILE" (upper .)) (printf "/stores/%s.truststore" .) }}
{{- end }}
{{- $passwords := include "corral.passwordVariables" . | fromYaml }}
{{- $extra := include "corral.render" (list $ .Values.extraEnvVars) | fromYamlArray }}
{{- range $extra }}
{{- $_ := unset $variables .name }}
{{- $_ := unset $passwords .name }}
{{- end -}}
env:
  {{- range $name, $value := $variables }}
  {{- if and (not (kindIs "invalid" $value)) (toString $value) }}
  - {name: {{ $name }}, value: {{ include "corral.text" $value }}}
  {{- end }}
  {{- end }}
  {{- if include "corral.scales" . }}
  {{- /* The list is not part of the pod template, so scaling restarts no pod. */}}
  - name: ZOO_SERVERS
    valueFrom:
      configMapKeyRef: {name: {{ include "corral.fullname" . }}-servers, key: servers}
  - name: SURPLUS_CLAIM
    valueFrom:
      configMapKeyRef: {name: {{ include "corral.fullname" . }}-servers, key: surplusClaim, optional: true}
  {{- end }}
  {{- range $name, $reference := $passwords }}
  {{- if $.Values.usePasswordFiles }}
  - {name: {{ $name }}_FILE, value: /passwords/{{ $name }}}
  {{- else }}
  - {name: {{ $name }}, valueFrom: {secretKeyRef: {{ toJson $reference }}}}
  {{- end }}
  {{- end }}
  {{- with $extra }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
envFrom:
  {{- with .Values.extraEnvVarsCM }}
  - configMapRef: {name: {{ tpl . $ | quote }}}
  {{- end }}
  {{- with .Values.extraEnvVarsSecret }}
  - secretRef: {name: {{ tpl . $ | quote }}}
  {{- end }}
{{- end }}
{{- end }}
