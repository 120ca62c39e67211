{{- /* The member list, and the hooks that make the voters the replicas. */ -}}
{{- $wanted := include "corral.wanted" . | fromJson }}
{{- if $wanted.isManaged }}
{{- $ports := .Values.containerPorts }}
{{- $hasTls := .Values.tls.client.enabled }}
{{- $open := ternary $ports.tls $ports.client .Values.service.disableBaseClientPort }}
{{- $pattern := include "corral.host" (list $ "#") }}
{{- /* files/scale.sh names these fields. */}}
{{- $state := list .Values.replicaCount $pattern $open (int .Values.minServerId) (printf "%v:%v" $ports.follower $ports.election) $ports.client
  (default "false" (include "corral.scales" .)) $wanted.steps.tls $wanted.steps.auth | join " " }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "corral.metadata" (dict "root" $ "suffix" "-servers") | nindent 2 }}
data:
  servers: {{ include "corral.servers" . | quote }}
  state: {{ quote $state }}
  surplusClaim: {{ include "corral.surplusClaim" . | quote }}
{{- /* With no replicas, the ensemble is paused and keeps its members. */}}
{{- if int .Values.replicaCount }}
{{- $phases := dict "pre" "pre-upgrade,pre-rollback" "post" "post-install,post-upgrade,post-rollback" }}
{{- if .Values.revert }}{{ $phases = dict "revert" "pre-rollback" }}{{ end }}
{{- range $phase, $events := $phases }}
{{- $hook := dict "helm.sh/hook" $events "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "corral.metadata" (dict "root" $ "name" (printf "%s-%s-scale" (include "corral.fullname" $ | trunc 52) (replace "revert" "pre" $phase)) "component" "scaling" "annotations" $hook) | nindent 2 }}
spec:
  activeDeadlineSeconds: {{ $.Values.scaling.timeoutSeconds }}
  # The script retries by itself, and exits with an error only to refuse a change.
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "corral.render" (list $ (merge (include "corral.selector" (list $ "scaling") | fromYaml) $.Values.commonLabels)) | nindent 8 }}
    spec:
      {{- include "corral.pod" $ | nindent 6 }}
      restartPolicy: Never
      # As PID 1, bash ignores SIGTERM. A hook that outlived its job would undo the next upgrade.
      terminationGracePeriodSeconds: 1
      containers:
        - name: scale
          {{- include "corral.container" $ | nindent 10 }}
          command: [/docker-entrypoint.sh, bash, -c, {{ $.Files.Get "files/scale.sh" | quote }}]
          env:
            - {name: PHASE, value: {{ $phase }}}
            - {name: STATE, value: {{ quote $state }}}
            - name: INSTALLED_STATE
              valueFrom:
                configMapKeyRef: {name: {{ include "corral.fullname" $ }}-servers, key: state, optional: true}
            {{- /* The upgrade that creates a secret runs its first hook without it. */}}
            {{- range $name, $reference := include "corral.passwordVariables" $ | fromYaml }}
            {{- if regexMatch "SUPER|CLIENT" $name }}
            - {name: {{ $name }}, valueFrom: {secretKeyRef: {{ set $reference "optional" true | toJson }}}}
            {{- end }}
            {{- end }}
            {{- with $.Values.auth.client }}{{ if .enabled }}
            - {name: ZOO_ENABLE_AUTH, value: "yes"}
            - {name: ZOO_CLIENT_USER, value: {{ .clientUser | quote }}}
            {{- end }}{{ end }}
            {{- if $hasTls }}
            - {name: TLS_PORT, value: {{ include "corral.text" $ports.tls }}}
            - {name: STORES_SCRIPT, value: {{ $.Files.Get "files/stores.sh" | quote }}}
            - {name: KEY_STORE, value: {{ default "zookeeper.keystore.jks" $.Values.tls.client.existingSecretKeystoreKey | quote }}}
            - {name: TRUST_STORE, value: {{ default "zookeeper.truststore.jks" $.Values.tls.client.existingSecretTruststoreKey | quote }}}
            {{- end }}
            - {name: CLIENT_JVMFLAGS, value: {{ $.Values.scaling.clientFlags | quote }}}
          resources: {{- toYaml $.Values.resources | nindent 12 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if $hasTls }}
            - {name: stores, mountPath: /stores}
            - {name: client-certificates, mountPath: /certs/client, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {medium: Memory}
        {{- if $hasTls }}
        {{- include "corral.storesVolumes" (list $ true (list "client")) | nindent 8 }}
        {{- end }}
{{- end }}
{{- end }}
{{- end }}
