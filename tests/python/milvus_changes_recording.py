"""Makes the changes that take many revisions in a Milvus 2.6.11 or later. `rows/broadcasts.rs` expects exactly these.

usage: milvus_changes_recording.py HOST:PORT
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

from pymilvus import DataType, MilvusClient

client = MilvusClient(f"http://{sys.argv[1]}", token="root:Milvus")
DROPPED = ["ants", "bees", "crabs", "doves"]


def create(name: str, shards: int) -> None:
    schema = client.create_schema()
    schema.add_field("id", DataType.INT64, is_primary=True)
    schema.add_field("vector", DataType.FLOAT_VECTOR, dim=2)
    schema.add_field("body", DataType.VARCHAR, max_length=9, enable_analyzer=True, enable_match=name == "indexed")

    indexes = client.prepare_index_params()
    indexes.add_index("vector", "IVF_FLAT" if name == "indexed" else "FLAT", metric_type="L2")
    if name == "indexed":
        indexes.add_index("body", "INVERTED")

    # Without compactions, the flushed deletes keep their first file.
    properties = {"collection.autocompaction.enabled": name != "indexed"}
    client.create_collection(name, schema=schema, index_params=indexes, num_shards=shards, properties=properties)


def insert(name: str, keys: range, partition: str = "") -> None:
    client.insert(name, [{"id": key, "vector": [key % 7, 1], "body": "heron"} for key in keys], partition_name=partition)


def fill(name: str) -> None:
    create(name, 2)
    insert(name, range(30))
    if name == "seasons":
        client.create_partition(name, "winter")
        insert(name, range(200, 220), "winter")
    client.flush(name)


create("indexed", 1)
insert("indexed", range(1100))
client.delete("indexed", ids=list(range(10)))
client.flush("indexed")
list(ThreadPoolExecutor().map(fill, [*DROPPED, "refilled", "seasons"]))
client.create_role("readers")
client.grant_privilege_v2("readers", "Query", "ants", db_name="default")
client.release_partitions("seasons", "winter")

# Milvus sorts a flushed segment, and builds its indexes.
time.sleep(30)
for name in [*DROPPED, "refilled"]:
    insert(name, range(100, 105))
insert("seasons", range(300, 305), "winter")

# The names of these aliases mark revisions.
client.create_alias("indexed", "before_changes")
client.truncate_collection("refilled")
insert("refilled", range(10))
client.drop_partition("seasons", "winter")
insert("seasons", range(200, 203))

client.create_alias("indexed", "before_drops")
list(ThreadPoolExecutor().map(client.drop_collection, DROPPED))
time.sleep(4)
