# Three members with a disk each, on three nodes. kubectl apply -f deploy/store/statefulset.yaml
# A member whose disk is lost joins again automatically. To scale, change both replicas and ETCD_INITIAL_CLUSTER (docs/clusters.md).
apiVersion: v1
kind: Service
metadata:
  name: eyrie
  labels: {app: eyrie}
spec:
  # Members must find each other before they are ready: they become ready together.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: eyrie}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: v1
kind: Service
metadata:
  name: eyrie-client
  labels: {app: eyrie}
spec:
  selector: {app: eyrie}
  ports:
    - {name: client, port: 2379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: eyrie
spec:
  # Keeps a majority of the members running while nodes are drained.
  maxUnavailable: 1
  selector:
    matchLabels: {app: eyrie}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: eyrie
  labels: {app: eyrie}
spec:
  serviceName: eyrie
  replicas: 3
  # The first members need each other: started one at a time, they would wait forever.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app: eyrie}
  template:
    metadata:
      labels: {app: eyrie}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "2379"
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        # A new volume belongs to root: this group may write to it.
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: eyrie}
      containers:
        - name: eyrie
          image: eyrie
          imagePullPolicy: IfNotPresent
          command: [etcd]
          env:
            - name: ETCD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: ETCD_DATA_DIR, value: /etcd-data/store}
            - {name: ETCD_LISTEN_PEER_URLS, value: "http://0.0.0.0:2380"}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "http://0.0.0.0:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "http://$(ETCD_NAME).eyrie:2380"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "http://$(ETCD_NAME).eyrie:2379"}
            - {name: ETCD_INITIAL_CLUSTER_TOKEN, value: eyrie}
            - name: ETCD_INITIAL_CLUSTER
              value: "eyrie-0=http://eyrie-0.eyrie:2380,eyrie-1=http://eyrie-1.eyrie:2380,eyrie-2=http://eyrie-2.eyrie:2380"
            - {name: ETCD_INITIAL_CLUSTER_STATE, value: new}
            - {name: ETCD_AUTO_MEMBERSHIP, value: "true"}
            - {name: ETCD_AUTO_COMPACTION_MODE, value: revision}
            - {name: ETCD_AUTO_COMPACTION_RETENTION, value: "1000"}
            - {name: ETCD_QUOTA_BACKEND_BYTES, value: "4294967296"}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
          # Liveness ignores quorum loss and alarms.
          livenessProbe:
            httpGet: {path: "/health?serializable=true&exclude=NOSPACE&exclude=CORRUPT", port: client}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          startupProbe:
            httpGet: {path: "/health?serializable=true&exclude=NOSPACE&exclude=CORRUPT", port: client}
            periodSeconds: 5
            failureThreshold: 120
          # Not /health: with a full quota, clients must still read and delete.
          readinessProbe:
            httpGet: {path: /readyz, port: client}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /etcd-data}
            # For `etcdctl snapshot save /tmp/FILE`.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
