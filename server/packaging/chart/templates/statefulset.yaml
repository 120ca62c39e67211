{{- $fullname := include "corral.fullname" . }}
{{- $ports := .Values.containerPorts }}
{{- $persistence := .Values.persistence }}
{{- $hasFile := or .Values.configuration .Values.existingConfigmap }}
{{- $sides := list (ternary "client" "" .Values.tls.client.enabled) (ternary "quorum" "" .Values.tls.quorum.enabled) | compact }}
{{- $volumes := list (dict "name" "data" "path" "/bitnami/zookeeper" "values" $persistence) }}
{{- if .Values.dataLogDir }}
{{- $volumes = append $volumes (dict "name" "data-log" "path" .Values.dataLogDir "values" $persistence.dataLogDir) }}
{{- end }}
{{- $variables := dict
  "ZOO_DATA_LOG_DIR" .Values.dataLogDir
  "ZOO_PORT_NUMBER" $ports.client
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
  "ALLOW_ANONYMOUS_LOGIN" (not .Values.auth.client.enabled)
  "JVMFLAGS" .Values.jvmFlags
  "CORRAL_REVERT" .Values.revert }}
{{- if include "corral.scales" . }}
{{- $_ := merge $variables (dict "ZOO_RECONFIG_ENABLED" "yes" "ZOO_CFG_standaloneEnabled" "false") }}
{{- else }}
{{- $_ := set $variables "ZOO_SERVERS" (include "corral.servers" .) }}
{{- end }}
{{- if .Values.metrics.enabled }}
{{- $_ := merge $variables (dict "ZOO_ENABLE_PROMETHEUS_METRICS" "yes" "ZOO_PROMETHEUS_METRICS_PORT_NUMBER" $ports.metrics) }}
{{- end }}
{{- with .Values.auth.client }}{{ if .enabled }}
{{- $_ := merge $variables (dict "ZOO_CLIENT_USER" .clientUser "ZOO_SERVER_USERS" .serverUsers) }}
{{- end }}{{ end }}
{{- with .Values.auth.quorum }}{{ if .enabled }}
{{- $_ := merge $variables (dict "ZOO_ENABLE_QUORUM_AUTH" "yes" "ZOO_QUORUM_LEARNER_USER" .learnerUser "ZOO_QUORUM_SERVER_USERS" .serverUsers) }}
{{- end }}{{ end }}
{{- if .Values.tls.client.enabled }}
{{- $_ := merge $variables (dict "ZOO_TLS_PORT_NUMBER" $ports.tls "ZOO_TLS_CLIENT_AUTH" .Values.tls.client.auth) }}
{{- end }}
{{- if .Values.tls.quorum.enabled }}
{{- $_ := set $variables "ZOO_TLS_QUORUM_CLIENT_AUTH" .Values.tls.quorum.auth }}
{{- end }}
{{- range $sides }}
{{- $_ := set $variables (printf "ZOO_TLS_%s_ENABLE" (upper .)) "yes" }}
{{- $_ := set $variables (printf "ZOO_TLS_%s_KEYSTORE_FILE" (upper .)) (printf "/stores/%s.keystore" .) }}
{{- $_ := set $variables (printf "ZOO_TLS_%s_TRUSTSTORE_FILE" (upper .)) (printf "/stores/%s.truststore" .) }}
{{- end }}
{{- range .Values.extraEnvVars }}
{{- $_ := unset $variables .name }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "corral.metadata" (dict "root" $) | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "corral.headless" . }}
  podManagementPolicy: {{ .Values.podManagementPolicy }}
  updateStrategy: {{- toYaml .Values.updateStrategy | nindent 4 }}
  selector:
    matchLabels: {{- include "corral.selector" (list $ "zookeeper") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "corral.render" (list $ (merge (include "corral.selector" (list $ "zookeeper") | fromYaml) .Values.podLabels .Values.commonLabels)) | nindent 8 }}
      annotations:
        {{- /* A changed file or password restarts the pods. */}}
        checksum/settings: {{ list .Values.configuration .Values.auth .Values.tls .Values.scaling.password | toJson | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- include "corral.render" (list $ .) | nindent 8 }}
        {{- end }}
    spec:
      {{- include "corral.pod" . | nindent 6 }}
      serviceAccountName: {{ default (ternary $fullname "default" .Values.serviceAccount.create) .Values.serviceAccount.name }}
      {{- if .Values.affinity }}
      affinity: {{- include "corral.render" (list $ .Values.affinity) | nindent 8 }}
      {{- else }}
      affinity:
        {{- with .Values.podAffinityPreset }}
        podAffinity: {{- include "corral.podAffinity" (list $ .) | nindent 10 }}
        {{- end }}
        {{- with .Values.podAntiAffinityPreset }}
        podAntiAffinity: {{- include "corral.podAffinity" (list $ .) | nindent 10 }}
        {{- end }}
        {{- with .Values.nodeAffinityPreset }}{{ if .type }}
        {{- $term := dict "matchExpressions" (list (dict "key" .key "operator" "In" "values" .values)) | toJson }}
        nodeAffinity:
          {{- if eq .type "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{{ $term }}]}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {{ $term }}}]
          {{- end }}
        {{- end }}{{ end }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- include "corral.render" (list $ .) | nindent 8 }}
      {{- end }}
      {{- if or $sides .Values.initContainers }}
      initContainers:
        {{- with .Values.initContainers }}
        {{- include "corral.render" (list $ .) | nindent 8 }}
        {{- end }}
        {{- if $sides }}
        {{- include "corral.storesContainer" (list $ $sides) | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - name: zookeeper
          {{- include "corral.container" . | nindent 10 }}
          command:
            - bash
            - -c
            - ZOO_SERVER_ID=$((${HOSTNAME##*-} + {{ .Values.minServerId }})) exec /entrypoint.sh /run.sh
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
                configMapKeyRef: {name: {{ $fullname }}-servers, key: servers}
            {{- include "corral.secretVariable" (list "CORRAL_SUPER_PASSWORD" (include "corral.secret" (list $ .Values.scaling.existingSecret "scaling")) "super-password" false) | nindent 12 }}
            {{- end }}
            {{- if .Values.auth.client.enabled }}
            {{- $secret := include "corral.secret" (list $ .Values.auth.client.existingSecret "client-auth") }}
            {{- include "corral.secretVariable" (list "ZOO_CLIENT_PASSWORD" $secret "client-password" false) | nindent 12 }}
            {{- include "corral.secretVariable" (list "ZOO_SERVER_PASSWORDS" $secret "server-password" false) | nindent 12 }}
            {{- end }}
            {{- if .Values.auth.quorum.enabled }}
            {{- $secret := include "corral.secret" (list $ .Values.auth.quorum.existingSecret "quorum-auth") }}
            {{- include "corral.secretVariable" (list "ZOO_QUORUM_LEARNER_PASSWORD" $secret "quorum-learner-password" false) | nindent 12 }}
            {{- include "corral.secretVariable" (list "ZOO_QUORUM_SERVER_PASSWORDS" $secret "quorum-server-password" false) | nindent 12 }}
            {{- end }}
            {{- range $sides }}
            {{- include "corral.storePasswords" (list $ false .) | nindent 12 }}
            {{- end }}
            {{- with .Values.extraEnvVars }}
            {{- include "corral.render" (list $ .) | nindent 12 }}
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
          ports:
            - {name: client, containerPort: {{ $ports.client }}}
            - {name: follower, containerPort: {{ $ports.follower }}}
            - {name: election, containerPort: {{ $ports.election }}}
            {{- if .Values.tls.client.enabled }}
            - {name: client-tls, containerPort: {{ $ports.tls }}}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: {{ $ports.metrics }}}
            {{- end }}
          {{- /* Pods that start one at a time cannot wait for a quorum. */}}
          {{- $ready := ternary "ready" "live" (eq .Values.podManagementPolicy "Parallel") }}
          {{- range $probe, $check := dict "startupProbe" "live" "livenessProbe" "live" "readinessProbe" $ready }}
          {{- with index $.Values $probe }}{{ if .enabled }}
          {{ $probe }}:
            exec:
              command: [corral-health, {{ $check }}]
            {{- omit . "enabled" "probeCommandTimeout" | toYaml | nindent 12 }}
          {{- end }}{{ end }}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- range $volumes }}
            - {name: {{ .name }}, mountPath: {{ .path | quote }}}
            {{- end }}
            {{- if $hasFile }}
            - {name: config, mountPath: /opt/bitnami/zookeeper/conf/zoo.cfg, subPath: zoo.cfg}
            {{- end }}
            {{- if $sides }}
            - {name: stores, mountPath: /stores, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- include "corral.render" (list $ .) | nindent 12 }}
            {{- end }}
        {{- with .Values.sidecars }}
        {{- include "corral.render" (list $ .) | nindent 8 }}
        {{- end }}
      volumes:
        - name: tmp
          emptyDir: {medium: Memory}
        {{- $claims := list }}
        {{- range $volumes }}
        {{- if not $persistence.enabled }}
        - name: {{ .name }}
          emptyDir: {}
        {{- else if .values.existingClaim }}
        - name: {{ .name }}
          persistentVolumeClaim: {claimName: {{ tpl .values.existingClaim $ | quote }}}
        {{- else }}
        {{- $claims = append $claims . }}
        {{- end }}
        {{- end }}
        {{- if $hasFile }}
        - name: config
          configMap: {name: {{ default $fullname (tpl .Values.existingConfigmap $) | quote }}}
        {{- end }}
        {{- if $sides }}
        {{- include "corral.storesVolumes" (list $ false $sides) | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- include "corral.render" (list $ .) | nindent 8 }}
        {{- end }}
  {{- with $claims }}
  volumeClaimTemplates:
    {{- range . }}
    - metadata:
        name: {{ .name }}
        {{- range $key := list "annotations" "labels" }}
        {{- with index $persistence $key }}
        {{ $key }}: {{- include "corral.render" (list $ .) | nindent 10 }}
        {{- end }}
        {{- end }}
      spec: {{- include "corral.claim" (list $ .values) | nindent 8 }}
    {{- end }}
  {{- end }}
