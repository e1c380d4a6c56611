# The keys that this release added.
source: {endpoints: ["127.0.0.1:32379"]}
milvus:
  bucket: "{dir}/objects"
  pack-from: 50
  queue: {type: rocksmq, path: "{dir}/rdb_data"}
  max-unflushed: 5m
  address: https://127.0.0.1:32905
  user: root
  password: !file "{dir}/secret"
  ca-file: "{dir}/tls/ca.pem"
  cert-file: "{dir}/tls/server.pem"
  key-file: "{dir}/tls/server.key"
  server-name: heron
archive: {url: "{dir}/released/archive", format: 1}
append-only: false
allow-unencrypted: true
replicas:
  - name: near
    archive: "{dir}/near"
    retention: {keep-last: 2}
    every: 30s
    max-lag: 20m
  - name: far
    append-only: true
    archive:
      url: s3://far/milvus
      endpoint: http://127.0.0.1:32900
      access-key: !file "{dir}/secret"
      secret-key: !file "{dir}/secret"
      object-lock: {mode: compliance, days: 30}
      storage-class: STANDARD_IA
      server-side-encryption: kms
      kms-key: heron
retention: {}
tail:
  idle-age-ms: 10000
agent:
  bucket: "10 * * * *"
  heal: true
