{{/* The pod template that runs files/scale.sh. Takes a dict with root, phase, state and timeout. */}}
{{- define "corral.scalingPod" -}}
{{- $ := .root }}
{{- $phase := .phase }}
{{- $hasTls := $.Values.tls.client.enabled }}
{{- include "corral.jobPod" (list $ "scaling") }}
  containers:
    - name: scale
      {{- include "corral.container" $ | nindent 6 }}
      command: [/docker-entrypoint.sh, bash, -c, {{ $.Files.Get "files/scale.sh" | quote }}]
      env:
        - {name: PHASE, value: {{ $phase }}}
        - {name: STATE, value: {{ quote .state }}}
        {{- if has $phase (list "pre" "restart") }}
        - name: ROLLOUT
          valueFrom:
            configMapKeyRef: {name: {{ include "corral.fullname" $ }}-rollout, key: rollout}
        {{- end }}
        {{- range list "state" "rollout" }}
        - name: INSTALLED_{{ upper . }}
          valueFrom:
            configMapKeyRef: {name: {{ include "corral.fullname" $ }}-servers, key: {{ . }}, optional: true}
        {{- end }}
        - {name: POLICY, value: {{ quote $.Values.podManagementPolicy }}}
        - {name: ALLOWED_OUTAGE, value: {{ default "" $.Values.scaling.allowOutage | quote }}}
        - {name: TIMEOUT, value: {{ quote .timeout }}}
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
        - {name: TLS_PORT, value: {{ include "corral.text" $.Values.containerPorts.tls }}}
        - {name: STORES_SCRIPT, value: {{ $.Files.Get "files/stores.sh" | quote }}}
        - {name: KEY_STORE, value: {{ default "zookeeper.keystore.jks" $.Values.tls.client.existingSecretKeystoreKey | quote }}}
        - {name: TRUST_STORE, value: {{ default "zookeeper.truststore.jks" $.Values.tls.client.existingSecretTruststoreKey | quote }}}
        {{- end }}
        - {name: CLIENT_JVMFLAGS, value: {{ $.Values.scaling.clientFlags | quote }}}
      resources: {{- include "corral.smallResources" $.Values.scaling.resources | nindent 8 }}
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
    {{- include "corral.storesVolumes" (list $ true (list "client")) | nindent 4 }}
    {{- end }}
    {{- end }}
