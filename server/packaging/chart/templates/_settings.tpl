{{/*
The effective settings of a server as JSON, derived as the image derives them. It also reads the pods of Bitnami's chart.
Takes (list $ container hasFile file servers), where servers is the list in the chart's ConfigMap.

  env      the variables; a value that only the kubelet resolves is "?"
  keys     the keys of zoo.cfg that the chart checks; empty if the file cannot be read
  members  a list of ID=HOST:PORT:PORT
  steps    how far quorum TLS and SASL are enabled, from 0 to 3
*/}}
{{- define "corral.settings" -}}
{{- $ := first . }}
{{- $container := index . 1 }}
{{- $hasFile := index . 2 }}
{{- $servers := last . }}
{{- $namespace := include "corral.namespace" $ }}
{{- $true := list "true" "yes" "1" }}
{{- $env := dict }}
{{- range $container.envFrom }}
  {{- with .configMapRef }}{{ range $name, $value := (lookup "v1" "ConfigMap" $namespace .name).data }}{{ $_ := set $env $name $value }}{{ end }}{{ end }}
  {{- with .secretRef }}{{ range $name, $value := (lookup "v1" "Secret" $namespace .name).data }}{{ $_ := set $env $name (b64dec $value) }}{{ end }}{{ end }}
{{- end }}
{{- range $container.env }}
  {{- $isList := eq (dig "valueFrom" "configMapKeyRef" "name" "" .) (print (include "corral.fullname" $) "-servers") }}
  {{- $_ := set $env .name (ternary (toString (get . "value")) (ternary $servers "?" $isList) (empty .valueFrom)) }}
{{- end }}
{{- $keys := dict }}
{{- $members := list }}
{{- if $hasFile }}
  {{- range regexFindAll `(?m)^[ \t]*[\w.-]+[ \t]*[=: ].*$` (index . 3) -1 }}
    {{- $pair := regexSplit `\s*[=:]\s*|\s+` (trim .) 2 }}
    {{- $_ := set $keys (first $pair) (last $pair) }}
  {{- end }}
{{- else }}
  {{- $keys = dict "clientPort" "2181" }}
  {{- range $key, $name := dict "clientPort" "PORT_NUMBER" "secureClientPort" "TLS_PORT_NUMBER" "dataLogDir" "DATA_LOG_DIR"
    "metricsProvider.httpPort" "PROMETHEUS_METRICS_PORT_NUMBER" "reconfigEnabled" "RECONFIG_ENABLED" "peerType" "PEER_TYPE"
    "sslQuorum" "TLS_QUORUM_ENABLE" "quorum.auth.enableSasl" "ENABLE_QUORUM_AUTH"
    "quorum.auth.learnerRequireSasl" "ENABLE_QUORUM_AUTH" "quorum.auth.serverRequireSasl" "ENABLE_QUORUM_AUTH" }}
    {{- with get $env (print "ZOO_" $name) }}{{ $_ := set $keys $key . }}{{ end }}
    {{- if get $env (print "ZOO_" $name "_FILE") }}{{ $_ := set $keys $key "?" }}{{ end }}
  {{- end }}
  {{- range $key, $name := dict "secureClientPort" "ZOO_TLS_CLIENT_ENABLE" "metricsProvider.httpPort" "ZOO_ENABLE_PROMETHEUS_METRICS" }}
    {{- if not (has (get $env $name | lower) $true) }}{{ $_ := unset $keys $key }}{{ end }}
  {{- end }}
  {{- range $name, $value := $env }}
    {{- if hasPrefix "ZOO_CFG_" $name }}{{ $_ := set $keys (trimPrefix "ZOO_CFG_" $name | replace "_" ".") $value }}{{ end }}
  {{- end }}
  {{- range $index, $entry := regexFindAll `[^;,\s]+` (get $env "ZOO_SERVERS") -1 }}
    {{- $suffix := regexFind `::\d+$` $entry }}
    {{- $id := default (add1 $index) (trimPrefix "::" $suffix) }}
    {{- if not (hasKey $keys (print "server." $id)) }}{{ $members = append $members (print $id "=" (trimSuffix $suffix $entry)) }}{{ end }}
  {{- end }}
{{- end }}
{{- $on := dict }}
{{- range $key, $value := $keys }}
  {{- if has (lower $value) $true }}{{ $_ := set $on $key true }}{{ end }}
  {{- if regexMatch `^server\.\d+$` $key }}
    {{- $members = append $members (print (trimPrefix "server." $key) "=" (splitList ";" $value | first | trimSuffix ":participant")) }}
    {{- with regexFind `;[^;]+` $value }}{{ $_ := set $keys "clientPort" (regexFind `\d+$` .) }}{{ end }}
  {{- end }}
{{- end }}
{{- $tls := ternary (ternary 2 1 (hasKey $on "sslQuorum")) (ternary 3 0 (hasKey $on "sslQuorum")) (hasKey $on "portUnification") }}
{{- $sasl := pick $on "quorum.auth.enableSasl" "quorum.auth.learnerRequireSasl" "quorum.auth.serverRequireSasl" | len }}
{{- $isHidden := or (hasKey $keys "dynamicConfigFile") (hasKey $env "ZOO_SERVERS_FILE") (eq (get $env "ZOO_SERVERS") "?") }}
{{- toJson (dict "env" $env "keys" $keys "members" $members "steps" (dict "tls" $tls "auth" $sasl) "hasFile" $hasFile
  "hasHiddenMembers" $isHidden "reconfigures" (hasKey $on "reconfigEnabled")) }}
{{- end }}

{{/* The settings that the values ask for. isManaged is true if nothing overrides the chart's membership. */}}
{{- define "corral.wanted" -}}
{{- $file := tpl .Values.configuration $ }}
{{- with .Values.existingConfigmap }}
  {{- $file = lookup "v1" "ConfigMap" (include "corral.namespace" $) (tpl . $) | dig "data" "zoo.cfg" "" }}
{{- end }}
{{- $hasFile := or .Values.configuration .Values.existingConfigmap | empty | not }}
{{- $servers := include "corral.servers" . }}
{{- $it := include "corral.settings" (list $ (include "corral.environment" . | fromYaml) $hasFile $file $servers) | fromJson }}
{{- $isOverridden := or $hasFile .Values.zooServers $it.hasHiddenMembers $it.env.ZOO_SERVER_ID_FILE (ne (get $it.env "ZOO_SERVERS") $servers)
  (ne (get $it.keys "standaloneEnabled") "false") (regexMatch `"(server|group|weight)\.\d+":|"peerType":"[^p]` (toJson $it.keys)) }}
{{- set $it "isManaged" (not $isOverridden) | toJson }}
{{- end }}
