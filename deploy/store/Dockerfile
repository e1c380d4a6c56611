# The image of the store and of the backup. It replaces etcd's image: etcd, etcdctl and etcdutl on the path, data in /etcd-data.
# docker build -f deploy/store/Dockerfile --build-arg EYRIE_COMMIT=$(git rev-parse HEAD) -t eyrie .
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
# The sources come without .git.
ARG EYRIE_COMMIT
# The name under which the image is published. `eyrie init` gives it to the agent.
ARG EYRIE_IMAGE
RUN cargo build --profile shipped --locked -p eyrie

FROM debian:bookworm-slim AS base
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*

# With --build-context, `build` can be a folder with a finished program, and `base` another image.
FROM base
COPY --from=build /src/target/shipped/eyrie /usr/local/bin/eyrie
COPY deploy/store/entrypoint.sh /usr/local/bin/eyrie-entrypoint
# What Milvus's Helm chart runs in an etcd pod.
COPY deploy/store/healthcheck.sh /opt/bitnami/scripts/etcd/healthcheck.sh
COPY deploy/store/prestop.sh /opt/bitnami/scripts/etcd/prestop.sh
RUN for name in etcd etcdctl etcdutl milvus-backup; do ln -s eyrie /usr/local/bin/$name; done \
    && chmod 0755 /usr/local/bin/eyrie-entrypoint /opt/bitnami/scripts/etcd/*.sh \
    && install -d -m 0700 /etcd-data
ARG EYRIE_COMMIT
LABEL org.opencontainers.image.title="Eyrie" \
      org.opencontainers.image.version="0.4.0" \
      org.opencontainers.image.revision="$EYRIE_COMMIT"
# For a member that is given no data directory: etcd's default would be lost with the container.
ENV EYRIE_DEFAULT_DATA_DIR=/etcd-data
VOLUME /etcd-data
EXPOSE 2379 2380
ENTRYPOINT ["eyrie-entrypoint"]
CMD ["etcd"]
