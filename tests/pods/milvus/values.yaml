nameOverride: ""
# Whether clients must log in.
login: false
# Or local.
storageType: remote
# As in the charts of some applications.
statefulSet: false
etcd:
  enabled: true
  replicaCount: 1
  # Or eyrie:latest.
  image: milvusdb/etcd:3.5.1
minio:
  # Default: the MinIO of this release.
  address: ""
  rootPath: file
# With etcd.enabled=false. For example [store-eyrie-client:2379].
externalEtcd:
  endpoints: []
