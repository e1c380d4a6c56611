# The agent beside Milvus's etcd and MinIO, in the network of Milvus's own compose file. Its settings are in eyrie.yaml, beside this
# file. Build the image first, in the root of the repository: docker build -f deploy/store/Dockerfile -t eyrie .
# Then: docker compose -f deploy/backup/compose.yaml up -d
services:
  eyrie-agent:
    image: eyrie
    command: [eyrie, agent, --config, /etc/eyrie/eyrie.yaml]
    restart: unless-stopped
    stop_grace_period: 90s
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    environment:
      # Temporary files need as much space as the metadata, so use a volume, not memory.
      TMPDIR: /var/cache/eyrie
      MILVUS_ACCESS_KEY: ${MILVUS_ACCESS_KEY:?MinIO's access key}
      MILVUS_SECRET_KEY: ${MILVUS_SECRET_KEY:?MinIO's secret key}
      ARCHIVE_ACCESS_KEY: ${ARCHIVE_ACCESS_KEY:?the backup bucket's access key}
      ARCHIVE_SECRET_KEY: ${ARCHIVE_SECRET_KEY:?the backup bucket's secret key}
    volumes:
      - type: bind
        source: ./eyrie.yaml
        target: /etc/eyrie/eyrie.yaml
        read_only: true
        # A missing file is an error, not a new folder of that name.
        bind: {create_host_path: false}
      # For `milvus.queue`: the folder that Milvus mounts at the same place.
      # - /path/to/volumes/milvus:/var/lib/milvus:ro
      - eyrie-state:/var/lib/eyrie
      - eyrie-scratch:/var/cache/eyrie
    ports:
      - "127.0.0.1:9180:9180"
    networks: [milvus]

volumes:
  eyrie-state:
  eyrie-scratch:

networks:
  milvus:
    name: milvus
    external: true
