# Woodpecker in Milvus's bucket.
source: {endpoints: ["127.0.0.1:32379"]}
archive: "{dir}/released/archive"
milvus:
  bucket: "{dir}/objects"
  queue: {type: woodpecker}
