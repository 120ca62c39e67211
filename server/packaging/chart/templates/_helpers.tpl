{{/* Names and selector labels are those of Bitnami's chart, because a StatefulSet cannot change them. */}}
{{- define "corral.name" -}}
{{ default "zookeeper" .Values.nameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "corral.fullname" -}}
{{- $name := include "corral.name" . -}}
{{ default (ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name)) .Values.fullnameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "corral.namespace" -}}
{{ default .Release.Namespace .Values.namespaceOverride }}
{{- end }}

{{/* Sets $.installed to the spec of the StatefulSet in the cluster, which is empty if there is none or no access. */}}
{{- define "corral.loadInstalled" -}}
{{- if not (hasKey . "installed") }}
{{- $_ := set . "installed" (default dict (lookup "apps/v1" "StatefulSet" (include "corral.namespace" .) (include "corral.fullname" .)).spec) }}
{{- end }}
{{- end }}

{{/* The override is a suffix. A StatefulSet that has it as its whole serviceName keeps that, because the field is immutable. */}}
{{- define "corral.headless" -}}
{{- include "corral.loadInstalled" . }}
{{- $suffix := default "headless" .Values.service.headless.servicenameOverride -}}
{{ ternary $suffix (printf "%s-%s" (include "corral.fullname" .) $suffix) (eq $suffix (get .installed "serviceName")) | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "corral.domain" -}}
{{ include "corral.headless" . }}.{{ include "corral.namespace" . }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Takes (list $ ordinal). */}}
{{- define "corral.host" -}}
{{ include "corral.fullname" (first .) }}-{{ last . }}.{{ include "corral.domain" (first .) }}
{{- end }}

{{/* Custom name and instance labels enter the selector, but an installed selector is immutable. Takes (list $ component). */}}
{{- define "corral.selector" -}}
{{- $ := first . }}
{{- include "corral.loadInstalled" $ }}
{{- $custom := include "corral.render" (list $ (merge dict $.Values.podLabels $.Values.commonLabels)) | fromYaml }}
{{- $labels := merge dict (dig "selector" "matchLabels" dict $.installed) $custom -}}
app.kubernetes.io/name: {{ default (include "corral.name" $) (get $labels "app.kubernetes.io/name") | quote }}
app.kubernetes.io/instance: {{ default $.Release.Name (get $labels "app.kubernetes.io/instance") | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* A value that may contain templates, as YAML. Takes (list $ value). */}}
{{- define "corral.render" -}}
{{- $text := ternary (last .) (toYaml (last .)) (kindIs "string" (last .)) -}}
{{ if contains "{{" $text }}{{ tpl $text (first .) }}{{ else }}{{ $text }}{{ end }}
{{- end }}

{{/* A number or a text, quoted. Helm would print a large number with an exponent. */}}
{{- define "corral.text" -}}
{{ if kindIs "float64" . }}{{ int64 . | quote }}{{ else }}{{ toString . | quote }}{{ end }}
{{- end }}

{{/* Takes a dict with root, and optionally name, suffix, namespace, component, labels and annotations. */}}
{{- define "corral.metadata" -}}
{{- $ := .root -}}
{{- $labels := include "corral.selector" (list $ (default "zookeeper" .component)) | fromYaml -}}
{{- $managed := dict "app.kubernetes.io/managed-by" $.Release.Service "helm.sh/chart" (printf "%s-%s" $.Chart.Name $.Chart.Version) -}}
name: {{ default (printf "%s%s" (include "corral.fullname" $) (default "" .suffix)) .name | quote }}
namespace: {{ default (include "corral.namespace" $) .namespace | quote }}
labels: {{- include "corral.render" (list $ (merge $labels $managed (default dict .labels) $.Values.commonLabels)) | nindent 2 }}
{{- with merge dict (default dict .annotations) $.Values.commonAnnotations }}
annotations: {{- include "corral.render" (list $ .) | nindent 2 }}
{{- end }}
{{- end }}

{{/* Not empty if the members change through reconfiguration. */}}
{{- define "corral.scales" -}}
{{ if and .Values.scaling.enabled (not .Values.configuration) (not .Values.existingConfigmap) }}true{{ end }}
{{- end }}

{{/* The value of ZOO_SERVERS. */}}
{{- define "corral.servers" -}}
{{- range until (int .Values.replicaCount) -}}
{{ include "corral.host" (list $ .) }}:{{ $.Values.containerPorts.follower }}:{{ $.Values.containerPorts.election }}::{{ add . $.Values.minServerId }}{{ " " }}
{{- end }}
{{- end }}

{{/* OpenShift assigns the user and group ids itself, and rejects fixed ones. Takes (list $ context). */}}
{{- define "corral.securityContext" -}}
{{- $context := last . }}
{{- $mode := dig "compatibility" "openshift" "adaptSecurityContext" "auto" (first .).Values.global }}
{{- if or (eq $mode "force") (and (eq $mode "auto") ((first .).Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}
{{- end }}
{{- if not $context.seLinuxOptions }}{{ $context = omit $context "seLinuxOptions" }}{{ end }}
{{- if $context.enabled }}
securityContext: {{- omit $context "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- end }}

{{- define "corral.image" -}}
{{- $image := .Values.image -}}
{{- $name := list (default $image.registry .Values.global.imageRegistry) $image.repository | compact | join "/" -}}
image: {{ ternary (printf "%s:%v" $name (default .Chart.AppVersion $image.tag)) (printf "%s@%s" $name $image.digest) (empty $image.digest) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- end }}

{{/* The image and the privileges of a container. */}}
{{- define "corral.container" -}}
{{ include "corral.image" . }}
{{- include "corral.securityContext" (list $ .Values.containerSecurityContext) }}
{{- end }}

{{/* The resources of an auxiliary container. The default has limits, because a namespace's quota may demand them. */}}
{{- define "corral.smallResources" -}}
{{ default (fromYaml "{requests: {cpu: 10m, memory: 32Mi}, limits: {cpu: 500m, memory: 256Mi}}") . | toYaml }}
{{- end }}

{{/* The annotations of a job that is a hook for these events. Helm prints its log if it fails. */}}
{{- define "corral.hook" -}}
helm.sh/hook: {{ . }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
helm.sh/hook-output-log-policy: hook-failed
{{- end }}

{{/* A job's pod template up to its containers. Takes (list $ component). */}}
{{- define "corral.jobPod" -}}
{{- $ := first . -}}
metadata:
  labels: {{- include "corral.render" (list $ (merge (include "corral.selector" . | fromYaml) $.Values.commonLabels)) | nindent 4 }}
spec:
  {{- include "corral.pod" $ | nindent 2 }}
  restartPolicy: Never
  # As PID 1, bash ignores SIGTERM. A hook that outlived its job would undo the next upgrade.
  terminationGracePeriodSeconds: 1
{{- end }}

{{/* What the pods of the servers and of the jobs have in common. */}}
{{- define "corral.pod" -}}
automountServiceAccountToken: {{ .Values.automountServiceAccountToken }}
enableServiceLinks: {{ default false .Values.enableServiceLinks }}
{{- with concat .Values.global.imagePullSecrets .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ .name | quote }}{{ else }}{{ quote . }}{{ end }}
  {{- end }}
{{- end }}
{{- include "corral.securityContext" (list $ .Values.podSecurityContext) }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" "schedulerName" "hostAliases" "dnsPolicy" "dnsConfig" }}
{{- with index $.Values $key }}
{{ $key }}: {{- include "corral.render" (list $ .) | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The name of the user's secret, or of the chart's. Takes (list $ existingSecret suffix). */}}
{{- define "corral.secret" -}}
{{ default (printf "%s-%s" (include "corral.fullname" (first .)) (last .)) (tpl (index . 1) (first .)) }}
{{- end }}

{{/* The init container that prepares the stores of these sides. Takes (list $ sides). */}}
{{- define "corral.storesContainer" -}}
{{- $ := first . -}}
- name: stores
  {{- include "corral.container" $ | nindent 2 }}
  command:
    - bash
    - -c
    - {{ $.Files.Get "files/stores.sh" | quote }}
    - stores.sh
    {{- range last . }}
    {{- $tls := index $.Values.tls . }}
    - {{ . }}
    - {{ default "zookeeper.keystore.jks" $tls.existingSecretKeystoreKey | quote }}
    - {{ default "zookeeper.truststore.jks" $tls.existingSecretTruststoreKey | quote }}
    {{- end }}
  resources: {{- include "corral.smallResources" $.Values.tls.resources | nindent 4 }}
  volumeMounts:
    - {name: stores, mountPath: /stores}
    {{- range last . }}
    - {name: {{ . }}-certificates, mountPath: /certs/{{ . }}, readOnly: true}
    {{- end }}
{{- end }}

{{/* Its volumes. Takes (list $ isOptional sides). */}}
{{- define "corral.storesVolumes" -}}
{{- $isOptional := index . 1 -}}
{{- $ := first . -}}
- name: stores
  emptyDir: {medium: Memory}
{{- range last . }}
- name: {{ . }}-certificates
  secret:
    secretName: {{ include "corral.secret" (list $ (index $.Values.tls .).existingSecret (printf "%s-crt" .)) | quote }}
    optional: {{ $isOptional }}
{{- end }}
{{- end }}

{{/* Takes (list $ preset). */}}
{{- define "corral.podAffinity" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "corral.selector" (list (first .) "zookeeper") | fromYaml)) -}}
{{- if eq (last .) "hard" -}}
requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
{{- else -}}
preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {{ toJson $term }}}]
{{- end }}
{{- end }}

{{/* The spec of a claim. Takes (list $ volume), where volume has size, selector and storageClass. */}}
{{- define "corral.claim" -}}
{{- $ := first . -}}
{{- $volume := last . -}}
accessModes: {{ toJson $.Values.persistence.accessModes }}
resources:
  requests:
    storage: {{ $volume.size | quote }}
{{- with coalesce $.Values.global.storageClass $volume.storageClass $.Values.persistence.storageClass $.Values.global.defaultStorageClass }}
storageClassName: {{ ternary "" . (eq . "-") | quote }}
{{- end }}
{{- with $volume.selector }}
selector: {{- include "corral.render" (list $ .) | nindent 2 }}
{{- end }}
{{- end }}
