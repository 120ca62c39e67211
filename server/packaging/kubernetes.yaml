# An ensemble of three servers: kubectl apply -f kubernetes.yaml. Clients connect to corral:2181. Prometheus finds the
# metrics of each pod by its annotations, or through the port `metrics` of the service corral-members (ServiceMonitor).
#
# The image must be on the nodes already (kind load docker-image, minikube image load), or in a registry: then put its name
# before `corral:`, as in registry.example.com/corral:0.6.0.
apiVersion: v1
kind: ConfigMap
metadata:
  name: corral
data:
  zoo.cfg: |
    dataDir=/data
    dataLogDir=/log
    clientPort=2181
    tickTime=2000
    initLimit=10
    syncLimit=5
    quorumListenOnAllIPs=true
    # Opens port 7000 for metrics alone. The admin server can be reached only from within the pod.
    metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
    metricsProvider.httpPort=7000
    server.1=corral-0.corral-members:2888:3888
    server.2=corral-1.corral-members:2888:3888
    server.3=corral-2.corral-members:2888:3888
---
apiVersion: v1
kind: Service
metadata:
  name: corral
spec:
  selector: {app: corral}
  ports:
    - {name: client, port: 2181}
---
# The names of the members. They must exist before the members are ready, because these have to find each other first.
apiVersion: v1
kind: Service
metadata:
  name: corral-members
  labels: {app: corral}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: corral}
  ports:
    - {name: quorum, port: 2888}
    - {name: election, port: 3888}
    - {name: metrics, port: 7000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: corral
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: corral}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: corral
spec:
  serviceName: corral-members
  replicas: 3
  # One member alone is never ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: corral}
  template:
    metadata:
      labels: {app: corral}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7000", prometheus.io/path: /metrics}
    spec:
      terminationGracePeriodSeconds: 35
      securityContext: {runAsUser: 1000, runAsGroup: 1000, runAsNonRoot: true, fsGroup: 1000, seccompProfile: {type: RuntimeDefault}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: corral}
      containers:
        - name: corral
          image: corral:0.6.0
          imagePullPolicy: IfNotPresent
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          # The pod corral-0 is server.1.
          command:
            - bash
            - -c
            - echo $((${HOSTNAME##*-} + 1)) >/data/myid && exec corral-server --config /etc/corral/zoo.cfg
          env:
            - {name: CORRAL_LOG_FORMAT, value: json}
          ports:
            - {name: client, containerPort: 2181}
            - {name: quorum, containerPort: 2888}
            - {name: election, containerPort: 3888}
            - {name: metrics, containerPort: 7000}
          # The service must stop routing to the pod before its clients reconnect.
          lifecycle:
            preStop: {exec: {command: [sleep, "3"]}}
          # Ready: it has a quorum and serves clients. Alive: it takes connections.
          readinessProbe:
            exec:
              command: [bash, -c, "exec 3<>/dev/tcp/127.0.0.1/2181 && printf srvr >&3 && grep -q ^Mode: <&3"]
            periodSeconds: 5
            timeoutSeconds: 3
          # A start reads all data before it listens. This allows it ten minutes.
          startupProbe:
            tcpSocket: {port: client}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            tcpSocket: {port: client}
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 4Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: log, mountPath: /log}
            - {name: config, mountPath: /etc/corral}
      volumes:
        - name: config
          configMap: {name: corral}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
    # Choose the storage class with the shortest durable writes here. storage-classes.yaml compares two.
    - metadata: {name: log}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
