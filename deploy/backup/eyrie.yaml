# Settings of the agent in compose.yaml. All settings: docs/reference/settings.md. This file contains no secrets.
source:
  endpoints: [http://etcd:2379]
milvus:
  bucket:
    url: s3://a-bucket
    endpoint: http://minio:9000
    access-key: !env MILVUS_ACCESS_KEY
    secret-key: !env MILVUS_SECRET_KEY
  root-path: files
  # The rows that Milvus has not flushed (docs/rows.md). Also mount its volume in compose.yaml.
  # queue: {type: rocksmq, path: /var/lib/milvus/rdb_data}
archive:
  url: s3://backups/milvus
  region: eu-central-1
  access-key: !env ARCHIVE_ACCESS_KEY
  secret-key: !env ARCHIVE_SECRET_KEY
# The public key that `eyrie backup keygen` prints. The backup needs it, or else `allow-unencrypted: true`.
# recipients: [age1...]
# Keeps every point in time for 7 days, and snapshots for up to 90 days. Without this section, nothing expires.
retention: {tail: 7d}
state: /var/lib/eyrie
agent:
  # A published port arrives at the container's own address, not at its loopback.
  listen: 0.0.0.0:9180
