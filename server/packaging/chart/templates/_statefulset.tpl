{{/* The volumes of a server as JSON. Each has a name, a path, and its values. */}}
{{- define "corral.volumes" -}}
{{- $volumes := list (dict "name" "data" "path" "/bitnami/zookeeper" "values" .Values.persistence) }}
{{- if .Values.dataLogDir }}
{{- $volumes = append $volumes (dict "name" "data-log" "path" .Values.dataLogDir "values" .Values.persistence.dataLogDir) }}
{{- end }}
{{- toJson $volumes }}
{{- end }}

{{/* The fields of the StatefulSet's spec that do not depend on the number of replicas. */}}
{{- define "corral.statefulSet" -}}
{{- $fullname := include "corral.fullname" . }}
{{- $ports := .Values.containerPorts }}
{{- $persistence := .Values.persistence }}
{{- $hasFile := or .Values.configuration .Values.existingConfigmap }}
{{- $sides := list (ternary "client" "" .Values.tls.client.enabled) (ternary "quorum" "" .Values.tls.quorum.enabled) | compact }}
{{- $volumes := include "corral.volumes" . | fromJsonArray }}
{{- $passwordFiles := ternary dict (include "corral.passwordVariables" . | fromYaml) (empty .Values.usePasswordFiles) }}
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
        checksum/configuration: {{ include "corral.configurationVersion" . | quote }}
        {{- range $suffix, $secret := include "corral.passwords" . | fromJson }}
        corral/{{ $suffix }}-revision: {{ quote $secret.revision }}
        {{- end }}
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
      {{- if or $sides .Values.initContainers (.Values.volumePermissions).enabled }}
      initContainers:
        {{- with .Values.volumePermissions }}{{ if .enabled }}
        {{- $owner := printf "%d:%d" (int64 $.Values.containerSecurityContext.runAsUser) (int64 $.Values.podSecurityContext.fsGroup) }}
        - name: volume-permissions
          {{- include "corral.image" $ | nindent 10 }}
          {{- include "corral.securityContext" (list $ .containerSecurityContext) | indent 10 }}
          command: [find, /volumes, -mindepth, "1", -name, .snapshot, -prune, -o, -exec, chown, -h, {{ quote $owner }}, "{}", "+"]
          resources: {{- include "corral.smallResources" .resources | nindent 12 }}
          volumeMounts:
            {{- range $volumes }}
            - {name: {{ .name }}, mountPath: /volumes/{{ .name }}}
            {{- end }}
        {{- end }}{{ end }}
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
          {{- $members := ternary "managed" "custom" (include "corral.wanted" . | fromJson).isManaged }}
          command: [bash, -c, {{ .Files.Get "files/start.sh" | quote }}, start.sh, {{ include "corral.text" .Values.minServerId }}, {{ $members }}]
          {{- include "corral.environment" . | nindent 10 }}
          ports:
            - {name: client, containerPort: {{ $ports.client }}}
            - {name: follower, containerPort: {{ $ports.follower }}}
            - {name: election, containerPort: {{ $ports.election }}}
            - {name: http-admin, containerPort: {{ default 8080 $ports.adminServer }}}
            {{- if .Values.tls.client.enabled }}
            - {name: client-tls, containerPort: {{ $ports.tls }}}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: {{ $ports.metrics }}}
            {{- end }}
          {{- /* A server is live while it loads its data, but does not answer. Pods that start one at a time cannot wait for a quorum. */}}
          {{- $answers := "/opt/bitnami/scripts/zookeeper/healthcheck.sh" }}
          {{- $ready := ternary "corral-health, ready" $answers (eq .Values.podManagementPolicy "Parallel") }}
          {{- range $probe, $check := dict "startupProbe" $answers "livenessProbe" "corral-health, live" "readinessProbe" $ready }}
          {{- $custom := index $.Values (print "custom" (title $probe)) }}
          {{- with index $.Values $probe }}{{ if $custom }}
          {{ $probe }}: {{- include "corral.render" (list $ $custom) | nindent 12 }}
          {{- else if .enabled }}
          {{ $probe }}:
            exec:
              command: [{{ $check }}]
            {{- omit . "enabled" "probeCommandTimeout" | toYaml | nindent 12 }}
          {{- end }}{{ end }}
          {{- end }}
          {{- /* The services must stop routing to the pod before its clients reconnect, or these wait for an address that is gone. */}}
          {{- $lifecycle := include "corral.render" (list $ (default dict .Values.lifecycleHooks)) | fromYaml }}
          {{- if $lifecycle.Error }}{{ fail (print "lifecycleHooks is invalid: " $lifecycle.Error) }}{{ end }}
          {{- if not $lifecycle.preStop }}{{ $_ := set $lifecycle "preStop" (fromYaml "exec: {command: [sleep, '3']}") }}{{ end }}
          lifecycle: {{- toYaml $lifecycle | nindent 12 }}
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
            {{- if $passwordFiles }}
            - {name: zookeeper-secrets, mountPath: /passwords, readOnly: true}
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
        {{- with $passwordFiles }}
        - name: zookeeper-secrets
          projected:
            sources:
              {{- range $variable, $_ := . }}
              - secret: {name: {{ quote .name }}, items: [{key: {{ quote .key }}, path: {{ $variable }}}]}
              {{- end }}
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
{{- end }}
