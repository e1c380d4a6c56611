"""Keeps a Milvus 2.5 or later busy in every way that changes rows, keeps a journal, and compares a Milvus with it.

usage: milvus_busy.py HOST:PORT write JOURNAL SEED IMPORTS    until it is killed
       milvus_busy.py HOST:PORT compare JOURNAL AT_MS
       milvus_busy.py HOST:PORT flush|reload JOURNAL

IMPORTS is the folder, or the URL of the bucket, from which Milvus imports files.

One thread writes to each collection, so a restored collection must have exactly the first operations of its thread. Of
the next one it may have some rows: each shard gives a request a time of its own. `compare` prints JSON: the difference if
no such state has its fields and rows, and otherwise when the first incomplete operation was acknowledged, and when the last one with
any effect began.

An operation that failed may have had any part of its effect, so its rows are left out of the comparison.
"""

import json
import os
import random
import subprocess
import sys
import threading
import time

from milvus_rows import retry
from pymilvus import BulkInsertState, DataType, Function, FunctionType, MilvusClient, connections, utility

TIMEOUT = 20
PAUSE = 0.4
ADDED_FIELDS_MAX = 6
# What each collection gets beside inserts, upserts and deletes, and at which of its steps.
SPECIALTIES = {
    "numbers": {"flush": 25, "compact": 60},
    "texts": {"flush": 70},
    "grown": {"add_field": 35},
    "brief": {"drop": 40},
    "imported": {"import": 30, "flush": 45},
}


def now_ms():
    return int(time.time() * 1000)


def make_row(name, key, step, added):
    """The row that a step writes while the collection has `added` further fields."""
    row = {"id": key, "step": step, "vector": [float(step), 1.0, 2.0, 3.0]}
    if name == "numbers":
        row["dynamic"] = f"step {step}"
    if name == "texts":
        row |= {"body": f"heron {key} of step {step}", "maybe": step if step % 2 else None}
    return row | {f"added{number}": step + number for number in range(added)}


def describe_indexes(client, name):
    indexes = client.prepare_index_params()
    indexes.add_index("vector", "FLAT", metric_type="L2")
    if name == "texts":
        indexes.add_index("terms", "SPARSE_INVERTED_INDEX", metric_type="BM25")
    return indexes


def create(client, name):
    schema = client.create_schema(enable_dynamic_field=name == "numbers")
    key = {"datatype": DataType.VARCHAR, "max_length": 32} if name == "texts" else {"datatype": DataType.INT64}
    schema.add_field("id", is_primary=True, **key)
    schema.add_field("step", DataType.INT64, is_partition_key=name == "texts")
    schema.add_field("vector", DataType.FLOAT_VECTOR, dim=4)
    if name == "texts":
        schema.add_field("body", DataType.VARCHAR, max_length=99, enable_analyzer=True, enable_match=True)
        schema.add_field("maybe", DataType.INT64, nullable=True)
        schema.add_field("terms", DataType.SPARSE_FLOAT_VECTOR)
        schema.add_function(Function("bm25", FunctionType.BM25, ["body"], ["terms"]))

    options = {"numbers": {"shards_num": 2}, "texts": {"num_partitions": 2}}.get(name, {})
    client.create_collection(name, schema=schema, timeout=TIMEOUT, **options)


def load(client, name):
    indexes = describe_indexes(client, name)
    if len(client.list_indexes(name)) < len(indexes):
        client.create_index(name, indexes, timeout=3 * TIMEOUT)
    client.load_collection(name, timeout=3 * TIMEOUT)


class State:
    """A collection after some operations: its added fields, and for each key its step and the fields of that time."""

    def __init__(self):
        self.added, self.rows = 0, {}

    def apply(self, operation, ignored=frozenset()):
        verb, keys = operation["verb"], [key for key in operation["keys"] if key not in ignored]
        if verb == "add_field":
            self.added += 1
        elif verb == "drop":
            self.rows = {}
        elif verb == "delete":
            self.rows = {key: row for key, row in self.rows.items() if key not in set(keys)}
        else:
            self.rows = self.rows | {key: (operation["step"], self.added) for key in keys}


class Writer:
    def __init__(self, client, name, seed, imports, record):
        self.client, self.name, self.imports, self.record = client, name, imports, record
        self.random = random.Random(f"{seed} {name}")
        self.state, self.step, self.import_id = State(), 0, None
        self.can_add_fields = not utility.get_server_version().lstrip("v").startswith("2.5")

    def choose(self):
        for verb, every in SPECIALTIES[self.name].items():
            is_possible = verb != "add_field" or self.can_add_fields and self.state.added < ADDED_FIELDS_MAX
            if is_possible and self.random.randrange(every) == 0:
                return verb, self.new_keys(30) if verb == "import" else []

        verb = self.random.choice(["insert", "insert", "upsert", "delete"]) if len(self.state.rows) > 10 else "insert"
        return verb, self.new_keys(8) if verb == "insert" else self.random.sample(sorted(self.state.rows), 4)

    def new_keys(self, count):
        keys = [self.step * 100 + row for row in range(count)]
        return [f"key-{key}" for key in keys] if self.name == "texts" else keys

    def execute(self, verb, keys):
        client, name = self.client, self.name
        rows = [make_row(name, key, self.step, self.state.added) for key in keys]
        if verb in ("insert", "upsert"):
            getattr(client, verb)(name, rows, timeout=TIMEOUT, retry_on_rate_limit=False)
        elif verb == "delete":
            client.delete(name, ids=keys, timeout=TIMEOUT)
        elif verb == "import":
            self.import_rows(rows)
        elif verb == "add_field":
            retry(self.add_field)
        elif verb == "drop":
            retry(lambda: client.drop_collection(name, timeout=TIMEOUT))
        else:
            getattr(client, verb)(name, timeout=TIMEOUT)

    def add_field(self):
        field = f"added{self.state.added}"
        if all(known["name"] != field for known in self.client.describe_collection(self.name)["fields"]):
            self.client.add_collection_field(self.name, field, DataType.INT64, nullable=True, timeout=TIMEOUT)

    def import_rows(self, rows):
        file = f"import-{self.step}.json"
        if self.imports.startswith("http"):
            login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "minioadmin:minioadmin"]
            upload = ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-X", "PUT", "--data-binary", json.dumps(rows)]
            subprocess.run(["curl", "-sf", *login, *upload, f"{self.imports}/{file}"], check=True)
        else:
            file = f"{self.imports}/{file}"
            with open(file, "w") as output:
                json.dump(rows, output)

        self.import_id = utility.do_bulk_insert(self.name, files=[file], timeout=TIMEOUT)
        while (state := self.read_import_state()) != BulkInsertState.ImportCompleted:
            assert state != BulkInsertState.ImportFailed, "the import has failed"
            time.sleep(0.3)

    def read_import_state(self):
        return utility.get_bulk_insert_state(self.import_id, timeout=TIMEOUT).state

    def is_import_revoked(self):
        """Milvus 2.6.3 can fail an import just after its completion, and then drops its rows."""
        time.sleep(3)
        return retry(self.read_import_state) == BulkInsertState.ImportFailed

    def run(self):
        while True:
            self.step += 1
            verb, keys = self.choose()
            self.write(verb, keys)
            if verb == "drop":
                retry(lambda: (create(self.client, self.name), load(self.client, self.name)))
            time.sleep(PAUSE * self.random.random() * 2)

    def write(self, verb, keys):
        operation = {"name": self.name, "step": self.step, "verb": verb, "keys": keys, "began_ms": now_ms()}
        self.record(operation)
        try:
            self.execute(verb, keys)
        except Exception as error:
            print(f"{self.name}, step {self.step}: {verb}: {str(error)[:200]}", flush=True)
            time.sleep(1)
        else:
            # The client repeats a write by itself while Milvus is down.
            if verb not in ("insert", "upsert", "delete") or now_ms() - operation["began_ms"] < 1000 * TIMEOUT / 4:
                self.record(operation | {"acked_ms": now_ms()})
                if verb != "import" or not self.is_import_revoked():
                    return self.state.apply(operation)
                print(f"{self.name}, step {self.step}: Milvus has revoked an import", flush=True)
                self.record(operation | {"is_revoked": True})

        # Its keys are never used again.
        self.state.apply(operation | {"verb": "delete"})


def write(client, path, seed, imports):
    journal, lock = open(path, "w"), threading.Lock()

    def record(operation):
        with lock:
            journal.write(json.dumps(operation) + "\n")
            journal.flush()

    for name in SPECIALTIES:
        create(client, name)
        load(client, name)
    for name in SPECIALTIES:
        threading.Thread(target=Writer(client, name, seed, imports, record).run).start()


def read_journal(path):
    """The operations of each collection. A later line with the same step replaces the earlier one."""
    steps = {name: {} for name in SPECIALTIES}
    with open(path) as journal:
        for operation in (json.loads(line) for line in journal if line.endswith("\n")):
            steps[operation["name"]][operation["step"]] = operation
    return {name: list(operations.values()) for name, operations in steps.items()}


def read_state(client, name, ignored):
    """What Milvus has of a collection. Fails unless each row is exactly one that a step has written."""
    found = State()
    if not client.has_collection(name):
        return found
    load(client, name)
    found.added = sum(field["name"].startswith("added") for field in client.describe_collection(name)["fields"])

    options = {"consistency_level": "Strong", "timeout": TIMEOUT}
    rows = client.query(name, "step >= 0", output_fields=["*"], **options)
    for row in (dict(row) for row in rows if row["id"] not in ignored):
        added = sum(row[f"added{number}"] is not None for number in range(found.added))
        nulls = {f"added{number}": None for number in range(added, found.added)}
        assert row == make_row(name, row["id"], row["step"], added) | nulls, f"{name} has a wrong row: {row}"
        found.rows[row["id"]] = (row["step"], added)

    known = f"id not in {json.dumps(sorted(ignored))}" if ignored else ""
    count = client.query(name, known, output_fields=["count(*)"], **options)[0]["count(*)"]
    assert count == len(found.rows), f"{name} counts {count} rows, but has {len(found.rows)} primary keys"
    if name == "texts" and found.rows:
        assert client.search(name, ["heron"], anns_field="terms", **options)[0], f"{name} finds no text"
    return found


def match(client, name, operations):
    """When the first incomplete operation was acknowledged, and when the last one with an effect began."""
    ignored = {key for operation in operations if "acked_ms" not in operation for key in operation["keys"]}
    found = read_state(client, name, ignored)

    state, began_ms, matches, nearest = State(), 0, [], (len(found.rows), 0, [])
    changes = [one for one in operations if "acked_ms" in one or one["verb"] in ("add_field", "drop")]
    for operation in changes + [{"verb": "flush", "keys": [], "began_ms": 0, "step": 0}]:
        added, before = state.added, state.rows
        state.apply(operation, ignored)
        keys = found.rows.keys() | before.keys()
        wrong = [key for key in keys if found.rows.get(key) not in (before.get(key), state.rows.get(key))]
        nearest = min(nearest, (len(wrong), operation["step"], wrong[:10]))
        if not wrong and found.added == added:
            matches.append((operation.get("acked_ms"), began_ms if found.rows == before else operation["began_ms"]))
        began_ms = operation["began_ms"] if (state.added, state.rows) != (added, before) else began_ms

    assert matches, f"{name} has {len(found.rows)} rows; the nearest state differs in {nearest[0]}: {nearest[1:]}"
    return matches


def compare(client, path, at_ms):
    """A state can occur several times, such as an empty collection. The one that is nearest to `at_ms` counts."""
    lost, began = [], []
    for name, operations in read_journal(path).items():
        distance = lambda times: max(at_ms - (times[0] or at_ms), 0) + max(times[1] - at_ms, 0)
        lost_ms, began_ms = min(match(client, name, operations), key=distance)
        lost += [lost_ms] if lost_ms else []
        began.append(began_ms)
    return {"lost_acked_ms": min(lost, default=None), "last_began_ms": max(began)}


def compare_once(client, path, at_ms):
    """Waits for a Milvus that fails to answer, but not for one that answers wrongly."""

    def attempt():
        try:
            return compare(client, path, at_ms)
        except AssertionError as difference:
            return {"difference": str(difference)}

    return retry(attempt)


def flush(client):
    for name in client.list_collections():
        client.flush(name, timeout=6 * TIMEOUT)


def reload(client):
    """Follows the advice of a restore whose Milvus may serve deleted rows. The next comparison loads the collections."""
    flush(client)
    time.sleep(120)
    for name in client.list_collections():
        client.release_collection(name, timeout=TIMEOUT)


def main():
    address, command, path, *arguments = sys.argv[1:]
    retry(lambda: connections.connect(uri=f"http://{address}", timeout=10))
    client = MilvusClient(f"http://{address}")
    if command == "write":
        write(client, path, *arguments)
    elif command == "flush":
        flush(client)
    elif command == "reload":
        reload(client)
    else:
        print(json.dumps(compare_once(client, path, int(arguments[0]))), flush=True)
        os._exit(0)


if __name__ == "__main__":
    main()
