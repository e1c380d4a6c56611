"""Writes to a real Milvus without flushing, records the rows that it must have, and compares collections with them.

usage: milvus_unflushed.py HOST:PORT write RECORD              prints the time before its large delete
       milvus_unflushed.py HOST:PORT compare RECORD COLLECTION=STATE…

`write` ends with the drop of `birds` and `generated`. The states are `birds`, `generated` and `before_delete`.
"""

import json
import sys
import time
from datetime import datetime, timezone

from milvus_rows import retry
from milvus_session import PATIENCE
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections, utility

SCALARS = {
    "flag": (DataType.BOOL, lambda n: n % 3 == 0),
    "tiny": (DataType.INT8, lambda n: n % 256 - 128),
    "small": (DataType.INT16, lambda n: -n),
    "medium": (DataType.INT32, lambda n: -100_000 * n),
    "large": (DataType.INT64, lambda n: -(2**40) * n),
    "single": (DataType.FLOAT, lambda n: n / 4),
    "double": (DataType.DOUBLE, lambda n: n / 7),
    "document": (DataType.JSON, lambda n: {"n": [n, "é"]}),
}


def create(name, fields, index, metric, dynamic=False, **options):
    collection = Collection(name, CollectionSchema(fields, enable_dynamic_field=dynamic), **options)
    collection.create_index("vector", {"index_type": index, "metric_type": metric, "params": {}}, timeout=PATIENCE)
    collection.load(timeout=PATIENCE)
    return collection


class Birds:
    """Every scalar type, the dynamic field, two shards, two partitions, and keys that need an escape in JSON."""

    def __init__(self):
        fields = [FieldSchema("id", DataType.VARCHAR, is_primary=True, max_length=32)]
        fields += [FieldSchema(name, kind) for name, (kind, _) in SCALARS.items()]
        fields += [
            FieldSchema("list", DataType.ARRAY, element_type=DataType.INT32, max_capacity=4),
            FieldSchema("vector", DataType.FLOAT_VECTOR, dim=2),
        ]
        self.collection, self.rows = create("birds", fields, "FLAT", "L2", dynamic=True, shards_num=2), {}
        self.collection.create_partition("winter")

    def write(self, verb, numbers, version=0, partition="_default"):
        rows = [self.row(number, number + version) for number in numbers]
        getattr(self.collection, verb)(rows, partition_name=partition, timeout=PATIENCE)
        self.rows.update({row["id"]: {**row, "partition": partition} for row in rows})

    def delete(self, numbers, partition=None):
        keys = [self.key(number) for number in numbers]
        self.collection.delete(f"id in {json.dumps(keys)}", partition_name=partition, timeout=PATIENCE)
        for key in self.rows.keys() & keys:
            if partition in (None, self.rows[key]["partition"]):
                del self.rows[key]

    def row(self, number, n):
        scalars = {name: value(n) for name, (_, value) in SCALARS.items()}
        return {"id": self.key(number), **scalars, "list": [n, -n][: 1 + n % 2], "vector": [n, 0.5], "extra": n}

    @staticmethod
    def key(number):
        return f'bird "{number}"' if number % 10 == 0 else f"bird {number}"


def write_generated():
    """Generated keys, a partition key and binary vectors; nothing is ever flushed."""
    fields = [
        FieldSchema("id", DataType.INT64, is_primary=True, auto_id=True),
        FieldSchema("owner", DataType.INT64, is_partition_key=True),
        FieldSchema("vector", DataType.BINARY_VECTOR, dim=16),
    ]
    collection = create("generated", fields, "BIN_FLAT", "HAMMING", num_partitions=2)
    keys = list(collection.insert([list(range(50)), [bytes([n, 7]) for n in range(50)]]).primary_keys)
    collection.delete(f"id in {keys[:10]}")
    return collection, [{"id": keys[n], "owner": n, "vector": [n, 7]} for n in range(10, 50)]


def write(path):
    birds = Birds()
    birds.write("insert", range(300))
    birds.collection.flush(timeout=PATIENCE)
    birds.write("insert", range(300, 400))
    birds.write("insert", range(400, 402), partition="winter")
    birds.write("upsert", range(280, 320), version=1000)
    birds.delete([*range(10), *range(310, 330)])
    birds.delete([20, 400], partition="winter")
    birds.write("insert", [5, 325], version=2000)
    record = {"before_delete": list(birds.rows.values())}

    # Milvus's clock advances in steps.
    time.sleep(0.5)
    before_delete = datetime.now(timezone.utc).isoformat(timespec="milliseconds")
    time.sleep(1)
    birds.delete(range(30, 390))
    generated, record["generated"] = write_generated()
    generated.drop(timeout=PATIENCE)

    # Before Milvus 2.6, the history counts a release as the first step of a drop.
    birds.collection.release(timeout=PATIENCE)
    birds.write("upsert", range(25, 35), version=3000)
    birds.collection.drop(timeout=PATIENCE)
    record["birds"] = list(birds.rows.values())
    with open(path, "w") as file:
        json.dump(record, file)
    print(before_delete)


def read(collection, partition=None):
    options = {"partition_names": partition and [partition], "consistency_level": "Strong", "timeout": PATIENCE}
    rows = collection.query("", output_fields=["*"], limit=10_000, **options)
    # A query returns one row of each key.
    assert collection.query("", output_fields=["count(*)"], **options)[0]["count(*)"] == len(rows), "a key occurs twice"
    return rows


def announces_drops() -> bool:
    return not utility.get_server_version().lstrip("v").startswith(("2.3", "2.4", "2.5"))


def compare(name, expected):
    collection = Collection(name)
    # Milvus 2.6 announces the beginning of a drop. So the release of `birds` is no part of it, and is restored.
    if name == "birds" and announces_drops():
        assert utility.load_state(name).name == "NotLoad", f"{name} was released before its drop"
        collection.load(timeout=PATIENCE)

    if "owner" in expected[0]:
        found = [{**row, "vector": list(row["vector"][0])} for row in read(collection)]
        assert all(collection.query(f"owner == {row['owner']}") for row in expected), "a row is in a wrong partition"
    else:
        found = [{**row, "partition": one} for one in ["_default", "winter"] for row in read(collection, one)]

    found, expected = ({row["id"]: row for row in rows} for rows in (found, expected))
    pairs = [(found.get(key), expected.get(key)) for key in found.keys() | expected.keys()]
    wrong = [(row, wanted) for row, wanted in pairs if row != wanted]
    assert not wrong, f"{name} has {len(wrong)} wrong rows, such as {wrong[:2]}"


def main():
    address, command, path, *pairs = sys.argv[1:]
    host, port = address.split(":")
    retry(lambda: connections.connect(host=host, port=port, timeout=10))
    if command == "write":
        return write(path)
    with open(path) as file:
        record = json.load(file)
    for name, state in (pair.split("=") for pair in pairs):
        compare(name, record[state])


if __name__ == "__main__":
    main()
