"""Inserts, upserts and deletes rows in a real Milvus without flushing, keeps a journal, and compares a Milvus with it.

usage: milvus_journal.py HOST:PORT prepare JOURNAL          creates the collections
       milvus_journal.py HOST:PORT write JOURNAL            continues the journal until it is killed
       milvus_journal.py HOST:PORT compare JOURNAL [--keep]
       milvus_journal.py HOST:PORT flush JOURNAL

One thread writes to each collection, so a restored collection must have exactly the first operations of its thread.
`compare` fails if no number of them gives its rows. It prints as JSON when the first missing operation was acknowledged,
and when the last present one began. With --keep, it removes the missing ones from the journal.

Since 2.6, each shard gives a request a time of its own, so the first missing operation may have had a part of its effect.
--keep then lists it as failed.

An operation that failed may have had any part of its effect, so its rows are left out of the comparison.
"""

import json
import os
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import chain

from milvus_rows import retry
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections, utility

DIM = 4
TIMEOUT = 15
STRONG = {"consistency_level": "Strong", "timeout": TIMEOUT}
PAUSE = 0.15
INDEX = {"index_type": "FLAT", "metric_type": "L2", "params": {}}
# Shards, and the type of the primary key. `texts` has a partition key, and `late` is created by the writer.
COLLECTIONS = {"numbers": (2, "number"), "texts": (1, "text"), "generated": (2, "generated"), "late": (3, "number")}
LATE_AFTER = 3
LARGE_INSERT_STEP, LARGE_DELETE_STEP, LARGE = 10, 25, 1200


def now_ms():
    return int(time.time() * 1000)


def forgets_deletes_in_compactions():
    """Milvus 2.3 can flush a delete to a segment that it is merging, and leave that delete out of the merged segment."""
    return utility.get_server_version().lstrip("v").startswith("2.3")


def create(name):
    shards, kind = COLLECTIONS[name]
    key = {"dtype": DataType.VARCHAR, "max_length": 32} if kind == "text" else {"dtype": DataType.INT64}
    fields = [
        FieldSchema("id", is_primary=True, auto_id=kind == "generated", **key),
        FieldSchema("step", DataType.INT64, is_partition_key=kind == "text"),
        FieldSchema("vector", DataType.FLOAT_VECTOR, dim=DIM),
    ]
    partitions = {"num_partitions": 3} if kind == "text" else {}
    properties = {"collection.autocompaction.enabled": "false"} if forgets_deletes_in_compactions() else None
    collection = Collection(name, CollectionSchema(fields), shards_num=shards, properties=properties, **partitions)
    collection.create_index("vector", INDEX, timeout=TIMEOUT)
    collection.load(timeout=4 * TIMEOUT)


def read_journal(path):
    """The operations of each collection. A later line with the same step replaces the earlier one."""
    steps = {name: {} for name in COLLECTIONS}
    with open(path) as journal:
        for line in journal:
            if line.endswith("\n"):
                operation = json.loads(line)
                steps[operation["name"]][operation["step"]] = operation
    return {name: list(operations.values()) for name, operations in steps.items()}


def replace_journal(path, operations):
    with open(path, "w") as journal:
        journal.writelines(json.dumps(operation) + "\n" for operation in operations)


def apply(rows, operation):
    for key in operation["keys"]:
        if operation["verb"] == "delete":
            rows.pop(key, None)
        else:
            rows[key] = operation["step"]


class Writer:
    def __init__(self, name, operations, record):
        self.name, self.kind, self.record = name, COLLECTIONS[name][1], record
        self.step = max((operation["step"] for operation in operations), default=0)
        self.random = random.Random(f"{name} {self.step}")
        self.rows = {}
        for operation in operations:
            self.remember(operation)

    def remember(self, operation):
        """The keys of a failed operation are never used again."""
        apply(self.rows, operation if "acked_ms" in operation else {**operation, "verb": "delete"})

    def choose(self):
        large = {LARGE_INSERT_STEP: "insert", LARGE_DELETE_STEP: "delete"} if self.name == "numbers" else {}
        verbs = ["insert", "insert", "delete"] + ["upsert"] * (self.kind != "generated")
        verb = large.get(self.step) or (self.random.choice(verbs) if len(self.rows) > 20 else "insert")
        if verb != "insert":
            count = min(LARGE if self.step in large else 3, len(self.rows) - 1)
            return verb, self.random.sample(sorted(self.rows), count)
        keys = [self.step * 10_000 + row for row in range(LARGE + 100 if self.step in large else 8)]
        return verb, [f"key-{key}" for key in keys] if self.kind == "text" else keys

    def execute(self, collection, verb, keys):
        if verb == "delete":
            collection.delete(f"id in {json.dumps(keys)}", timeout=TIMEOUT)
            return keys
        columns = [keys, [self.step] * len(keys), [[float(self.step)] * DIM] * len(keys)]
        columns = columns[1:] if self.kind == "generated" else columns
        return list(getattr(collection, verb)(columns, timeout=TIMEOUT, retry_on_rate_limit=False).primary_keys)

    def run(self):
        if not utility.has_collection(self.name):
            time.sleep(LATE_AFTER)
            create(self.name)
        collection = Collection(self.name)
        while True:
            self.step += 1
            verb, keys = self.choose()
            operation = {"name": self.name, "step": self.step, "verb": verb, "keys": keys, "began_ms": now_ms()}
            self.record(operation)
            try:
                operation = {**operation, "keys": self.execute(collection, verb, keys), "acked_ms": now_ms()}
                # The client repeats a request by itself while Milvus is down.
                if operation["acked_ms"] - operation["began_ms"] > 1000 * TIMEOUT / 4:
                    del operation["acked_ms"]
                self.record(operation)
            except Exception as error:
                print(f"{self.name}, step {self.step}: {str(error)[:200]}", flush=True)
                time.sleep(1)
            self.remember(operation)
            time.sleep(PAUSE * self.random.random() * 2)


def write(path):
    operations, lock = read_journal(path), threading.Lock()
    journal = open(path, "a")

    def record(operation):
        with lock:
            journal.write(json.dumps(operation) + "\n")
            journal.flush()

    for name in COLLECTIONS:
        threading.Thread(target=Writer(name, operations[name], record).run).start()


def read_rows(name):
    """Pairs of primary key and step; a key occurs twice if an upsert has lost its delete."""
    if not utility.has_collection(name):
        return []
    collection = Collection(name)
    if not collection.has_index():
        collection.create_index("vector", INDEX, timeout=TIMEOUT)
    collection.load(timeout=4 * TIMEOUT)
    rows = collection.query("step >= 0", output_fields=["id", "step", "vector"], **STRONG)
    assert all(list(row["vector"]) == [row["step"]] * DIM for row in rows), f"{name} has a wrong vector"

    count = count_rows(collection, "step >= 0")
    return [(row["id"], row["step"]) for row in rows] + [(None, None)] * (count - len(rows))


def count_rows(collection, condition):
    """Counts every copy of a row. A query for the rows themselves returns only one for each primary key."""
    return collection.query(condition, output_fields=["count(*)"], **STRONG)[0]["count(*)"]


def count_resent_rows(name, operations, rows):
    """The number of rows that Milvus has exactly twice, and whose operation `mark_as_resent` has marked."""
    collection = Collection(name)
    resent = 0
    for step in (one["step"] for one in operations if "may_be_resent" in one and "acked_ms" in one):
        keys = [key for key, row_step in rows if row_step == step]
        if keys and count_rows(collection, f"step == {step}") > len(keys):
            resent += sum(count_rows(collection, f"step == {step} and id == {json.dumps(key)}") == 2 for key in keys)
    return resent


def count_applied(name, operations):
    """The least and the most acknowledged operations that give the rows of a collection, and whether the next is split."""
    failed = [operation for operation in operations if "acked_ms" not in operation]
    unknown_keys = {key for operation in failed for key in operation["keys"]}
    unknown_steps = {operation["step"] for operation in failed}
    found = read_rows(name)
    duplicates = found.count((None, None))
    if duplicates > len(unknown_keys):
        duplicates -= count_resent_rows(name, operations, found)
    assert duplicates <= len(unknown_keys), f"{name} has {duplicates} rows with the primary key of another"
    found = {key: step for key, step in found if key is not None and key not in unknown_keys and step not in unknown_steps}

    rows, matches, nearest = {}, [0] * (not found), (len(found), 0, [])
    split_after = None
    for count, operation in enumerate((one for one in operations if "acked_ms" in one), start=1):
        before = dict(rows)
        apply(rows, {**operation, "keys": [key for key in operation["keys"] if key not in unknown_keys]})
        if all(found.get(key) in (before.get(key), rows.get(key)) for key in found.keys() | before.keys()):
            split_after = count - 1
        if rows == found:
            matches.append(count)
        elif not matches and abs(len(rows) - len(found)) < 50:
            different = sorted(rows.items() ^ found.items(), key=str)
            nearest = min(nearest, (len(different), count, different[:10]))

    if not matches and split_after is not None and may_split_requests(name):
        return split_after, split_after, True
    assert matches, f"{name} has {len(found)} rows; the nearest state differs in {nearest[0]}: {nearest[1:]}"
    return matches[0], matches[-1], False


def may_split_requests(name):
    is_older = utility.get_server_version().lstrip("v").startswith(("2.3", "2.4", "2.5"))
    return COLLECTIONS[name][0] > 1 and not is_older


def compare(path, keeps):
    lost, began, kept = [], [], []
    for name, operations in read_journal(path).items():
        least, most, is_split = count_applied(name, operations)
        acked = [operation for operation in operations if "acked_ms" in operation]
        lost += [operation["acked_ms"] for operation in acked[most:][:1]]
        began += [operation["began_ms"] for operation in acked[: least + is_split][-1:]]
        kept += [operation for operation in operations if operation not in acked[most:]]
        if is_split:
            kept.append({field: value for field, value in acked[most].items() if field != "acked_ms"})

    if keeps:
        replace_journal(path, kept)
    return {"lost_acked_ms": min(lost, default=None), "last_began_ms": max(began, default=0), "operations": len(kept)}


def mark_flushed_as_failed(path: str, since_ms: int) -> None:
    """After the end of the row log, a restore has what Milvus had flushed: any part of any operation.

    Lists the operations from `since_ms` on as failed, if one of their rows is not as the earlier operations left it.
    """
    all_operations = read_journal(path)
    for name, operations in all_operations.items():
        rows, found = {}, dict(read_rows(name))
        for operation in (one for one in operations if "acked_ms" in one):
            if operation["acked_ms"] < since_ms:
                apply(rows, operation)
            elif any(found.get(key) != rows.get(key) for key in operation["keys"]):
                del operation["acked_ms"]

    replace_journal(path, chain(*all_operations.values()))


def mark_as_resent(path: str, names: set[str], from_ms: int, to_ms: int) -> None:
    """Allows a second copy of each row that was on its way to these collections between the two times.

    When a topic moves, Milvus sends the messages again that the broker has not yet acknowledged.
    """
    operations = list(chain(*read_journal(path).values()))
    for operation in operations:
        was_pending = "acked_ms" in operation and operation["began_ms"] <= to_ms and operation["acked_ms"] >= from_ms
        if was_pending and operation["name"] in names and operation["verb"] != "delete":
            operation["may_be_resent"] = True
    replace_journal(path, operations)


def compare_when_stable(path, keeps):
    """A Milvus that is loading answers with a part of the rows."""

    def check_stable():
        first = compare(path, False)
        time.sleep(0.5)
        assert compare(path, False) == first, "the rows are still changing"

    retry(check_stable)
    return compare(path, keeps)


def prepare(path):
    open(path, "w").close()
    with ThreadPoolExecutor() as pool:
        list(pool.map(create, COLLECTIONS.keys() - {"late"}))


def main():
    address, command, path, *flags = sys.argv[1:]
    host, port = address.split(":")
    retry(lambda: connections.connect(host=host, port=port, timeout=10))
    if command == "prepare":
        prepare(path)
    elif command == "write":
        write(path)
    elif command == "flush":
        for name in utility.list_collections():
            Collection(name).flush(timeout=4 * TIMEOUT)
    else:
        print(json.dumps(compare_when_stable(path, "--keep" in flags)), flush=True)
        os._exit(0)


if __name__ == "__main__":
    main()
