# Every key of a queue in Kafka.
source: {endpoints: ["127.0.0.1:32379"]}
archive: "{dir}/released/archive"
milvus:
  bucket: "{dir}/objects"
  queue:
    type: kafka
    brokers: ["127.0.0.1:32906"]
    tls: {ca-file: "{dir}/tls/ca.pem", cert-file: "{dir}/tls/server.pem", key-file: "{dir}/tls/server.key"}
    sasl:
      mechanism: SCRAM-SHA-512
      username: heron
      password: !env EYRIE_TEST_SECRET
