# The image of deploy/store/Dockerfile.
image:
  repository: eyrie
  tag: latest
  pullPolicy: IfNotPresent
imagePullSecrets: []

store:
  enabled: true
  # 1, 3, 5 or 7 members. An upgrade can raise it, or lower it if a majority remains (docs/clusters.md, Automatic membership).
  members: 3
  # With backup.enabled: members without data create no new cluster while the archive has a backup or cannot be read. Their
  # pods get the backup's configuration, secret, variables and service account. The archive must be a bucket, not a folder.
  checkArchive: true
  # true: zero replicas. The volumes and the number of members stay.
  stopped: false
  quotaBackendBytes: 4294967296
  # Revisions of history that are kept.
  autoCompactionRetention: 1000
  # Variables (docs/reference/store-flags.md). They replace those that the chart sets; an empty value counts as unset.
  env: {}
  # ETCD_LOG_LEVEL: warn
  # ETCD_AUTH_TOKEN: {valueFrom: {secretKeyRef: {name: …, key: …}}}
  tls:
    # Secrets with tls.crt, tls.key and ca.crt; if set, clients (or members) connect by https and present a certificate.
    # Both certificates must be for server and client authentication, and valid for *.<name>, where <name> is the name of the
    # StatefulSet. The client Secret's certificate must also be valid for <name>-client, and for any other name that your clients use.
    # Set peerSecret before the first start: the members store each other's URLs.
    clientSecret: ""
    peerSecret: ""
  persistence:
    size: 20Gi
    # Empty: the cluster's default.
    storageClass: ""
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 4Gi}
  # true: never two members on one node. false: members share a node only if necessary.
  separateNodes: false
  nodeSelector: {}
  tolerations: []

backup:
  enabled: false
  # true: zero replicas.
  stopped: false
  # Milvus's release in this namespace, so that `eyrie recover` finds this agent.
  milvusRelease: ""
  # eyrie.yaml: docs/backup.md and docs/agent.md. Templates in it are filled in. From a file: --set-file backup.config=eyrie.yaml
  config: |
    source:
      endpoints: [{{ include "eyrie.clientUrl" . }}]
      spool: /var/cache/eyrie
      {{- if include "eyrie.agentTlsSecret" . }}
      ca-file: /etc/eyrie-tls/client/ca.crt
      cert-file: /etc/eyrie-tls/client/tls.crt
      key-file: /etc/eyrie-tls/client/tls.key
      {{- end }}
    milvus:
      bucket:
        url: s3://milvus-bucket
        endpoint: http://minio:9000
        access-key: !file /etc/eyrie-secrets/milvus-access-key
        secret-key: !file /etc/eyrie-secrets/milvus-secret-key
      root-path: file
      {{- with dig "milvusVolume" dict .Values.backup }}
      {{- if .claim }}
      queue: {type: rocksmq, path: {{ .mountPath }}/rdb_data}
      {{- end }}
      {{- end }}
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
  # A Secret with the agent's tls.crt, tls.key and ca.crt, mounted at /etc/eyrie-tls/client. Empty: store.tls.clientSecret.
  tlsSecret: ""
  # The volume of a standalone Milvus in this namespace, for `milvus.queue` with rocksmq (docs/rows.md), and for local storage.
  # It is mounted read-only, so the agent runs on the node of Milvus's pod.
  milvusVolume:
    # The name of Milvus's PVC, such as my-release-milvus. Empty: nothing is mounted.
    claim: ""
    # As in Milvus's pod.
    mountPath: /var/lib/milvus
    subPath: ""
    # The labels of Milvus's pod. With several Milvus in the namespace, add app.kubernetes.io/instance.
    podLabels: {app.kubernetes.io/name: milvus, component: standalone}
  # Variables, as store.env.
  env: {}
  # An existing Secret; each of its keys becomes a file in /etc/eyrie-secrets. Empty: the chart creates a Secret from `secrets`.
  existingSecret: ""
  secrets: {}
  # milvus-access-key: …
  # milvus-secret-key: …
  # archive-access-key: …
  # archive-secret-key: …
  # For buckets that authenticate the pod by its identity instead of access keys.
  serviceAccountName: ""
  persistence:
    size: 1Gi
    storageClass: ""
  # Temporary files, which need twice the size of the metadata.
  scratchSize: 8Gi
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
# ConfigMaps that Grafana's sidecar loads.
dashboards:
  enabled: false
  labels: {grafana_dashboard: "1"}
