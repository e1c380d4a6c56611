# The image of the store and of the backup. It stands where etcd's stood: etcd, etcdctl and etcdutl on the path, data in /etcd-data.
# docker build -f deploy/store/Dockerfile -t eyrie .
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked -p eyrie

FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
COPY --from=build /src/target/release/eyrie /usr/local/bin/eyrie
COPY deploy/store/entrypoint.sh /usr/local/bin/eyrie-entrypoint
RUN for name in etcd etcdctl etcdutl milvus-backup; do ln -s eyrie /usr/local/bin/$name; done \
    && chmod 0755 /usr/local/bin/eyrie-entrypoint \
    && install -d -m 0700 /etcd-data
# What etcd's image leaves to the caller: without it data would be lost with the container.
ENV ETCD_DATA_DIR=/etcd-data
VOLUME /etcd-data
EXPOSE 2379 2380
ENTRYPOINT ["eyrie-entrypoint"]
CMD ["etcd"]
