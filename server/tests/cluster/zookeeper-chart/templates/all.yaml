{{- /* The objects that an upgrade takes over. */}}
{{- $name := printf "%s-zookeeper" .Release.Name }}
{{- $service := printf "%s-%s" $name (default "headless" .Values.service.headless.servicenameOverride) }}
{{- $service = default $service .Values.serviceName }}
{{- $labels := dict "app.kubernetes.io/name" "zookeeper" "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "zookeeper" }}
{{- $labels = merge (pick .Values.commonLabels "app.kubernetes.io/name" "app.kubernetes.io/instance") $labels | toJson }}
{{- $servers := "" }}
{{- range until (int .Values.replicaCount) }}
{{- $servers = printf "%s %s-%d.%s.%s.svc.cluster.local:2888:3888::%d" $servers $name . $service $.Release.Namespace (add . $.Values.minServerId) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $service }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports: [{name: tcp-client, port: 2181, targetPort: client}]
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}}
spec:
  selector: {{ $labels }}
  ports: [{name: tcp-client, port: 2181, targetPort: client}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}}
spec:
  replicas: {{ .Values.replicaCount }}
  podManagementPolicy: Parallel
  serviceName: {{ $service }}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {labels: {{ $labels }}}
    spec:
      serviceAccountName: {{ $name }}
      securityContext: {fsGroup: 1001, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: zookeeper
          image: bitnami/zookeeper:stand-in
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          env:
            - {name: VERSION, value: {{ quote .Values.image.tag }}}
            - {name: NAMESPACE, value: {{ .Release.Namespace }}}
            - {name: ZOO_SERVERS, value: {{ default $servers .Values.zooServers | quote }}}
            - {name: ZOO_DATA_LOG_DIR, value: {{ quote .Values.dataLogDir }}}
          ports: [{name: client, containerPort: 2181}]
          # Bitnami's check needs no quorum.
          readinessProbe: {tcpSocket: {port: client}, periodSeconds: 1}
          {{- with .Values.lifecycleHooks }}
          lifecycle: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /bitnami/zookeeper}
            {{- with .Values.dataLogDir }}
            - {name: data-log, mountPath: {{ . }}}
            {{- end }}
  volumeClaimTemplates:
    {{- range list "data" (and .Values.dataLogDir "data-log") | compact }}
    - {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: {{ . }}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}}
    {{- end }}
