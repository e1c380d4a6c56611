# /etc/eyrie/eyrie.yaml, for eyrie-agent.service. All settings: docs/reference/settings.md.
# The variables for `!env` go to /etc/eyrie/agent.env.
source:
  endpoints: [http://127.0.0.1:2379]
# A local folder, for a first try. In production, put the archive on other hardware: s3://backups/milvus
archive: /var/lib/eyrie/archive
# Keeps every point in time for 7 days, and snapshots for up to 90 days. Without this section, nothing expires.
retention: {tail: 7d}
# The public key that `eyrie backup keygen` prints. The backup needs it, or else `allow-unencrypted: true`.
# recipients: [age1...]
# Without this section, only metadata is archived.
# milvus:
#   bucket:
#     url: s3://a-bucket
#     endpoint: http://127.0.0.1:9000
#     access-key: !env MILVUS_ACCESS_KEY
#     secret-key: !env MILVUS_SECRET_KEY
