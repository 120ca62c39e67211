# A job that compares two storage classes with corral-bench, and prints the verdict. Replace CLASS_A and CLASS_B with their names.
# The claims are deleted with the job. The image is the Dockerfile's target `bench`.
apiVersion: batch/v1
kind: Job
metadata:
  name: corral-bench
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext: {runAsUser: 1000, runAsGroup: 1000, runAsNonRoot: true, fsGroup: 1000, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: corral-bench
          image: corral-bench:0.6.0
          imagePullPolicy: IfNotPresent
          args: [disks, /classes/CLASS_A, /classes/CLASS_B, --no-html]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          # A CPU limit would add its throttling to the tail latency.
          resources:
            requests: {cpu: "1", memory: 1Gi}
          volumeMounts:
            - {name: a, mountPath: /classes/CLASS_A}
            - {name: b, mountPath: /classes/CLASS_B}
      # Use the size that the servers will have, because the performance of many cloud disks depends on it.
      volumes:
        - name: a
          ephemeral:
            volumeClaimTemplate:
              spec: {storageClassName: CLASS_A, accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
        - name: b
          ephemeral:
            volumeClaimTemplate:
              spec: {storageClassName: CLASS_B, accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
