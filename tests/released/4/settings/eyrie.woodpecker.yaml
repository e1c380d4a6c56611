# Woodpecker on Milvus's volume.
source: {endpoints: ["127.0.0.1:32379"]}
archive: "{dir}/released/archive"
milvus:
  bucket: "{dir}/objects"
  queue: {type: woodpecker, path: "{dir}/wp/files/wp"}
