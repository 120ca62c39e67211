{{- /* The member list, the hooks that make the voters the replicas, and the test that they are. */ -}}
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
  rollout: {{ include "corral.rollout" . }}
  surplusClaim: {{ include "corral.surplusClaim" . | quote }}
{{- /* With no replicas, the ensemble is paused and keeps its members. */}}
{{- if int .Values.replicaCount }}
{{- $phases := dict "pre" "pre-upgrade,pre-rollback" "post" "post-install,post-upgrade,post-rollback" "test" "test" }}
{{- if include "corral.restartsAll" . }}{{ $_ := set (set $phases "pre" "pre-rollback") "restart" "pre-upgrade" }}{{ end }}
{{- if .Values.revert }}{{ $phases = dict "revert" "pre-rollback" }}{{ end }}
{{- $isRolling := lt (include "corral.partition" . | int) (int .Values.replicaCount) }}
{{- $rollout := ternary (include "corral.rollout" .) "" $isRolling }}
{{- range $phase, $events := $phases }}
{{- $suffix := default "pre-scale" (get (dict "post" "post-scale" "test" "test") $phase) }}
{{- $timeout := ternary 60 (int $.Values.scaling.timeoutSeconds) (eq $phase "test") }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "corral.metadata" (dict "root" $ "name" (printf "%s-%s" (include "corral.fullname" $ | trunc 52) $suffix) "component" "scaling" "annotations" (include "corral.hook" $events | fromYaml)) | nindent 2 }}
spec:
  # Kubernetes deletes the pod and its log at this deadline, so the script ends before it.
  activeDeadlineSeconds: {{ add $timeout 15 }}
  # The script retries by itself.
  backoffLimit: 0
  template:
    {{- include "corral.jobPod" (list $ "scaling") | nindent 4 }}
      containers:
        - name: scale
          {{- include "corral.container" $ | nindent 10 }}
          command: [/docker-entrypoint.sh, bash, -c, {{ $.Files.Get "files/scale.sh" | quote }}]
          env:
            - {name: PHASE, value: {{ $phase }}}
            - {name: STATE, value: {{ quote $state }}}
            - {name: ROLLOUT, value: {{ quote $rollout }}}
            {{- range list "state" "rollout" }}
            - name: INSTALLED_{{ upper . }}
              valueFrom:
                configMapKeyRef: {name: {{ include "corral.fullname" $ }}-servers, key: {{ . }}, optional: true}
            {{- end }}
            - {name: POLICY, value: {{ quote $.Values.podManagementPolicy }}}
            - {name: ALLOWED_OUTAGE, value: {{ default "" $.Values.scaling.allowOutage | quote }}}
            - {name: TIMEOUT, value: {{ quote $timeout }}}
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
          resources: {{- include "corral.smallResources" $.Values.scaling.resources | nindent 12 }}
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
