# Three members on one host, for trying Eyrie out. In production, run each member on its own host, with the same variables.
# Build the image first, in the root of the repository: docker build -f deploy/store/Dockerfile -t eyrie .
# Then: docker compose -f deploy/store/compose.yaml up -d
x-store: &store
  image: eyrie
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test: ["CMD", "etcdctl", "endpoint", "health"]
    interval: 10s
    timeout: 5s
    retries: 5

x-settings: &settings
  ETCD_DATA_DIR: /etcd-data
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_INITIAL_CLUSTER_TOKEN: etcd-cluster
  ETCD_INITIAL_CLUSTER: etcd-0=http://etcd-0:2380,etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380
  ETCD_INITIAL_CLUSTER_STATE: new
  # A member without data joins the others, or creates a new cluster if all are empty.
  ETCD_AUTO_MEMBERSHIP: "true"
  ETCD_AUTO_COMPACTION_MODE: revision
  ETCD_AUTO_COMPACTION_RETENTION: "1000"
  ETCD_QUOTA_BACKEND_BYTES: "4294967296"
  ETCD_SNAPSHOT_COUNT: "50000"

services:
  etcd-0:
    <<: *store
    hostname: etcd-0
    environment:
      <<: *settings
      ETCD_NAME: etcd-0
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-0:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-0:2379
    volumes:
      - etcd-0-data:/etcd-data

  etcd-1:
    <<: *store
    hostname: etcd-1
    environment:
      <<: *settings
      ETCD_NAME: etcd-1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-1:2379
    volumes:
      - etcd-1-data:/etcd-data

  etcd-2:
    <<: *store
    hostname: etcd-2
    environment:
      <<: *settings
      ETCD_NAME: etcd-2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-2:2379
    volumes:
      - etcd-2-data:/etcd-data

volumes:
  etcd-0-data:
  etcd-1-data:
  etcd-2-data:
