"""Inserts a batch of rows without flushing, or counts what Milvus has stored.

usage: milvus_batch.py HOST:PORT insert    prints the number of new rows
       milvus_batch.py HOST:PORT count     flushes, and prints the number of rows in binlogs
"""

import os
import sys

from milvus_rows import retry
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections

INSERTS, ROWS, DIM = 20, 99, 4
TIMEOUT = 60


def main() -> None:
    address, command = sys.argv[1:]
    host, port = address.split(":")
    retry(lambda: connections.connect(host=host, port=port, timeout=10))
    key = FieldSchema("id", DataType.INT64, is_primary=True, auto_id=True)
    schema = CollectionSchema([key, FieldSchema("vector", DataType.FLOAT_VECTOR, dim=DIM)])
    collection = Collection("batches", schema, shards_num=2)

    if command == "insert":
        for _ in range(INSERTS):
            collection.insert([[[1.0] * DIM] * ROWS], timeout=TIMEOUT)
        print(INSERTS * ROWS, flush=True)
    else:
        collection.flush(timeout=TIMEOUT)
        print(collection.num_entities, flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
