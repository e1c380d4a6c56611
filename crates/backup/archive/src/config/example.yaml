source:
  endpoints: [https://etcd-0:2379, https://etcd-1:2379, https://etcd-2:2379]
  ca-file: /etc/eyrie/etcd-ca.pem
  cert-file: /etc/eyrie/backup.pem
  key-file: /etc/eyrie/backup-key.pem
  user: root
  password: !env ETCD_PASSWORD
  temp-dir: /var/tmp        # for snapshots and the tables of many objects; also accepted as `spool`

milvus:                     # without this section, only metadata is archived
  root: by-dev              # Milvus's etcd.rootPath; default: every Milvus found
  bucket:                   # Milvus's own bucket, without minio.rootPath
    url: s3://milvus-bucket # for local storage: file:// and localStorage.path
    endpoint: http://minio:9000
    access-key: !file /etc/eyrie/milvus-access-key
    secret-key: !file /etc/eyrie/milvus-secret-key
  root-path: files          # Milvus's minio.rootPath
  settings: /milvus/configs/milvus.yaml   # archived without secrets; default: milvus.config
  version: 2.6.3            # Milvus's release; a restore reports it if the metadata does not show the release
  pack-from: 100            # while this many objects wait to be copied, small objects are stored in packs; 0: never
  queue: {type: rocksmq, path: /var/lib/milvus/rdb_data}   # default: only flushed rows are archived
  max-unflushed: 60s        # the agent flushes writes that are older; default: the agent never flushes
  address: https://milvus:19530   # Milvus's API, for flushes and `restore --collection`; without TLS: milvus:19530
  user: backup
  password: !file /etc/eyrie/milvus-password
  ca-file: /etc/eyrie/milvus-ca.pem   # also cert-file, key-file, server-name

archive:
  url: s3://backups/milvus
  region: eu-central-1
  parallel: 16
  bytes-per-sec: 200000000
append-only: false          # true: the backup deletes nothing

recipients:                 # public keys; without any, the archive is not encrypted
  - age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p
allow-unencrypted: false    # true: create or continue an archive without recipients

tail:                       # the change log
  segment-bytes: 4194304    # a change-log segment is closed at this size
  segment-age-ms: 1000      # or at this age; this age also applies to the row log
  idle-age-ms: 27000        # replaces that age while only Milvus's clock and checkpoints change; 0: never
  full-every-hours: 6       # hours between full snapshots; 0: only when needed
  batch-reads: true         # read a busy etcd in batches; also accepted as `strides`

retention:                  # without this section: the policy stored in the archive, or else no retention
  fulls:                    # full snapshots: keep one snapshot per period `every`, for the time `keep`
    - {every: 6h, keep: 7d}
    - {every: 1d, keep: 30d}
    - {every: 7d, keep: 90d}
  keep-last: 3              # keep the newest verified snapshots, whatever their age
  tail: 7d                  # every revision within this period can be restored; at least 1m
  min-age: 1d               # nothing younger is deleted
  superseded: 1h            # exception: files that were merged into other files are deleted after this time
  keep-before-loss: true    # if the source loses most collections or keys, warn and keep the point in time before the loss

state: /var/lib/eyrie       # local state; default: $STATE_DIRECTORY, or ~/.local/state/eyrie
