# The agent. One replica: only one agent writes to an archive. When a node is lost, the pod that replaces it starts to write after
# the old pod has been inactive for a minute.
# Create the Secret first: kubectl create secret generic eyrie-backup --from-literal=milvus-access-key=… --from-literal=milvus-secret-key=…
#   --from-literal=archive-access-key=… --from-literal=archive-secret-key=…
apiVersion: v1
kind: ConfigMap
metadata:
  name: eyrie-agent
data:
  eyrie.yaml: |
    source:
      endpoints: [http://etcd-0.etcd:2379, http://etcd-1.etcd:2379, http://etcd-2.etcd:2379]
      temp-dir: /var/cache/eyrie
    milvus:
      bucket:
        url: s3://milvus-bucket
        endpoint: http://minio:9000
        access-key: !file /etc/eyrie-secrets/milvus-access-key
        secret-key: !file /etc/eyrie-secrets/milvus-secret-key
      root-path: files
    archive:
      url: s3://backups/milvus
      region: eu-central-1
      access-key: !file /etc/eyrie-secrets/archive-access-key
      secret-key: !file /etc/eyrie-secrets/archive-secret-key
    # The public key of `eyrie backup keygen`. The backup needs it, or else `allow-unencrypted: true`.
    # recipients: [age1...]
    # Keeps every point in time for 7 days, and snapshots for up to 90 days. Without this section, nothing expires.
    retention: {tail: 7d}
    state: /var/lib/eyrie
    agent:
      listen: 0.0.0.0:9180
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: eyrie-agent
  labels: {app: eyrie-agent}
spec:
  serviceName: eyrie-agent
  replicas: 1
  selector:
    matchLabels: {app: eyrie-agent}
  template:
    metadata:
      labels: {app: eyrie-agent}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9180"
    spec:
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # A new volume belongs to root: this group may write to it.
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: agent
          image: eyrie
          imagePullPolicy: IfNotPresent
          command: [eyrie, agent, --config, /etc/eyrie/eyrie.yaml, --standby]
          ports:
            - {name: metrics, containerPort: 9180}
          env:
            - {name: TMPDIR, value: /var/cache/eyrie}
          # An unreachable source is no reason for a restart; an agent that does not respond is.
          livenessProbe:
            tcpSocket: {port: metrics}
            periodSeconds: 20
          # Not /healthz: during an alarm, the pod must stay in its Service for metrics.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 10
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/eyrie, readOnly: true}
            - {name: secrets, mountPath: /etc/eyrie-secrets, readOnly: true}
            - {name: state, mountPath: /var/lib/eyrie}
            - {name: scratch, mountPath: /var/cache/eyrie}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: eyrie-agent}
        # Readable only by the group in fsGroup.
        - name: secrets
          secret: {secretName: eyrie-backup, defaultMode: 0440}
        - name: scratch
          emptyDir: {}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata: {name: state}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: Service
metadata:
  name: eyrie-agent
  labels: {app: eyrie-agent}
spec:
  clusterIP: None
  selector: {app: eyrie-agent}
  ports:
    - {name: metrics, port: 9180, targetPort: metrics}
