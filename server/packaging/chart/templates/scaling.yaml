{{- if include "corral.scales" . }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "corral.metadata" (dict "root" $ "suffix" "-servers") | nindent 2 }}
data:
  servers: {{ include "corral.servers" . | quote }}
{{- /* With no replicas, the ensemble is paused and keeps its members. */}}
{{- if and (int .Values.replicaCount) (not .Values.revert) }}
{{- $ports := .Values.containerPorts }}
{{- $hasTls := .Values.tls.client.enabled }}
{{- $servers := list }}
{{- $hosts := list }}
{{- range until (int .Values.replicaCount) }}
{{- $host := include "corral.host" (list $ .) }}
{{- $servers = append $servers (printf "%d=%s:%v:%v;%v" (add . $.Values.minServerId) $host $ports.follower $ports.election $ports.client) }}
{{- $hosts = append $hosts (printf "%s:%v" $host (ternary $ports.tls $ports.client $hasTls)) }}
{{- end }}
{{- range $phase := list "pre" "post" }}
{{- $hook := dict "helm.sh/hook" (printf "%s-upgrade,%s-rollback" $phase $phase) "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "corral.metadata" (dict "root" $ "name" (printf "%s-%s-scale" (include "corral.fullname" $ | trunc 52) $phase) "component" "scaling" "annotations" $hook) | nindent 2 }}
spec:
  activeDeadlineSeconds: {{ $.Values.scaling.timeoutSeconds }}
  template:
    metadata:
      labels: {{- include "corral.render" (list $ (merge (include "corral.selector" (list $ "scaling") | fromYaml) $.Values.commonLabels)) | nindent 8 }}
    spec:
      {{- include "corral.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: scale
          {{- include "corral.container" $ | nindent 10 }}
          command: [/docker-entrypoint.sh, bash, -c, {{ $.Files.Get "files/scale.sh" | quote }}]
          env:
            - {name: PHASE, value: {{ $phase }}}
            - {name: SERVERS, value: {{ join " " $servers | quote }}}
            - {name: HOSTS, value: {{ join "," $hosts | quote }}}
            - {name: FIRST_SURPLUS_HOST, value: {{ include "corral.host" (list $ (int $.Values.replicaCount)) }}}
            {{- /* The upgrade that creates a secret runs its first hook without it. */}}
            {{- include "corral.secretVariable" (list "SUPER_PASSWORD" (include "corral.secret" (list $ $.Values.scaling.existingSecret "scaling")) "super-password" true) | nindent 12 }}
            {{- with $.Values.auth.client }}{{ if .enabled }}
            - {name: ZOO_ENABLE_AUTH, value: "yes"}
            - {name: ZOO_CLIENT_USER, value: {{ .clientUser | quote }}}
            {{- include "corral.secretVariable" (list "ZOO_CLIENT_PASSWORD" (include "corral.secret" (list $ .existingSecret "client-auth")) "client-password" true) | nindent 12 }}
            {{- end }}{{ end }}
            {{- if $hasTls }}
            {{- include "corral.storePasswords" (list $ true "client") | nindent 12 }}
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
