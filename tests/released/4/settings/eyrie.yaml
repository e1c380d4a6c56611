# The keys that this release added.
source: {endpoints: ["127.0.0.1:32379"]}
archive: "{dir}/released/archive"
milvus:
  bucket: "{dir}/objects"
  settings: "{dir}/milvus.yaml"
  version: 2.3.5
  queue:
    type: pulsar
    brokers: ["127.0.0.1:32906"]
    namespace: nest/birds
    admin: https://127.0.0.1:32907
    tls: {ca-file: "{dir}/tls/ca.pem"}
    token: !file "{dir}/secret"
