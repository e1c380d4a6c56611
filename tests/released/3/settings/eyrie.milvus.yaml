# The sections `source` and `milvus` from Milvus's own configuration.
archive: "{dir}/released/archive"
milvus:
  config: "{dir}/milvus.yaml"
