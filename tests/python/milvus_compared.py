"""Collections for the drill's comparison with a running Milvus.

usage: milvus_compared.py HOST:PORT prepare   creates collections with flushed and unflushed writes
       milvus_compared.py HOST:PORT write     inserts, upserts and deletes in `busy` until it is killed
"""

import itertools
import random
import sys
import time
from typing import Any, Iterable

from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections

DIM = 8
random.seed(1)


def create(name: str, **options: Any) -> Collection:
    fields = [
        FieldSchema("id", DataType.INT64, is_primary=True),
        FieldSchema("text", DataType.VARCHAR, max_length=32),
        FieldSchema("vector", DataType.FLOAT_VECTOR, dim=DIM),
    ]
    collection = Collection(name, CollectionSchema(fields, enable_dynamic_field=True), **options)
    collection.create_index("vector", {"index_type": "FLAT", "metric_type": "COSINE", "params": {}})
    return collection


def make_rows(keys: Iterable[int]) -> list[dict[str, Any]]:
    return [{"id": key, "text": f"row {key}", "vector": [random.random() for _ in range(DIM)], "tag": key} for key in keys]


def prepare() -> None:
    quiet = create("quiet")
    quiet.insert(make_rows(range(300)))
    quiet.flush()
    quiet.load()
    quiet.insert(make_rows(range(300, 350)))
    quiet.delete(f"id in {list(range(290, 310))}")

    busy = create("busy", shards_num=2)
    busy.insert(make_rows([*range(200), 0, 1]))
    busy.load()

    partly = create("partly")
    partly.insert(make_rows(range(10)))
    partly.create_partition("hot").insert(make_rows(range(10, 40)))
    partly.load(["hot"])

    # A query of Milvus 2.3 for all these keys returns only half of them.
    twice = create("twice")
    twice.insert(make_rows(range(20)))
    twice.insert(make_rows(range(20)))
    twice.load()

    create("released").insert(make_rows(range(10)))


def write() -> None:
    busy = Collection("busy")
    for end in itertools.count(200, 10):
        busy.insert(make_rows(range(end, end + 10)))
        busy.upsert(make_rows(random.sample(range(end - 100, end), 3)))
        busy.delete(f"id in {random.sample(range(end - 100, end), 3)}")
        print("written", flush=True)
        time.sleep(0.05)


if __name__ == "__main__":
    connections.connect(address=sys.argv[1])
    {"prepare": prepare, "write": write}[sys.argv[2]]()
