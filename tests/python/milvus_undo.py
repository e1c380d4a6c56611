"""Mixes good writes with a mistake in a real Milvus, undoes the mistake, and compares every field with a model.

usage: milvus_undo.py HOST:PORT run FOLDER SEED…      each in a collection of its own, at the same time
       milvus_undo.py HOST:PORT compare FOLDER SEED…  again, with the models that `run` has saved

FOLDER has `bin/eyrie`, `eyrie.yaml` and the state directory `eyrie`. The model knows only what this script has written:
a key has its last good write, or else its state before the mistake. A key that is new in the mistake has its first row,
unless the undo removes inserts.
"""

import json
import random
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime, timezone
from functools import partial
from pathlib import Path

from milvus_rows import retry
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections
from undo_rows import IS_CURRENT, PARTITIONS, TIMEOUT, Shape, normalize

OLD_KEYS = 600
ALL_KEYS = 800
# No row ever has this key.
UNUSED_KEY = 9999


class Writer:
    """Writes to a collection, and remembers the version and the partition of each row."""

    def __init__(self, seed):
        self.shape, self.dice = Shape(seed), random.Random(seed)
        self.collection = self.shape.create(f"seed_{seed}")
        self.rows, self.version = {}, 0
        # the keys of each write since this was last emptied
        self.touched = set()

    def write(self, numbers, may_move=False):
        self.version += 1
        partition = self.dice.choice(PARTITIONS) if self.shape.placement == "partitions" else None
        # An upsert deletes only in its own partition, and an undo may have put the row back into another.
        if may_move and partition:
            self.delete(numbers, in_partition=False)
        rows = [self.shape.make_row(number, self.version) for number in numbers]
        send = self.collection.upsert if may_move else self.collection.insert
        send(rows, partition_name=partition, timeout=TIMEOUT)
        self.touched.update(numbers)
        self.rows.update({number: (self.version, partition) for number in numbers})

    def delete(self, numbers, in_partition):
        partition = self.dice.choice(PARTITIONS) if in_partition and self.shape.placement == "partitions" else None
        if partition:
            numbers = [number for number in numbers if self.rows.get(number, (0, None))[1] == partition] or [UNUSED_KEY]
        self.collection.delete(self.shape.select(numbers), partition_name=partition, timeout=TIMEOUT)
        self.touched.update(numbers)
        for number in numbers:
            self.rows.pop(number, None)

    def change(self, keys, most, in_partition=False):
        numbers = self.dice.sample(keys, self.dice.randint(1, min(most, len(keys))))
        if self.dice.random() < 0.5:
            self.delete(numbers, in_partition)
        else:
            self.write(numbers, may_move=True)

    def maintain(self):
        if self.dice.random() < 0.6:
            retry(lambda: self.collection.flush(timeout=TIMEOUT))
            if self.dice.random() < 0.7:
                self.collection.compact(timeout=TIMEOUT)
                # at its next start, Milvus 2.3.5 forgets deletes that it has flushed during a compaction
                if not IS_CURRENT:
                    self.collection.wait_for_compaction_completed(timeout=TIMEOUT)


class Clock:
    """Milvus's clock, read by inserts: in 2.3, the response to a delete has no time."""

    def __init__(self):
        fields = [FieldSchema("id", DataType.INT64, is_primary=True), FieldSchema("vector", DataType.FLOAT_VECTOR, dim=2)]
        self.collection = Collection("clock", CollectionSchema(fields), timeout=TIMEOUT)

    def find_gap(self):
        """Returns a millisecond that follows every earlier write, and precedes every later one."""
        gap_ms = self.pass_ms(self.pass_ms(0))
        self.pass_ms(gap_ms)
        return gap_ms

    def pass_ms(self, last_ms):
        # since 2.6, the clocks of the channels differ a little
        while (now_ms := self.collection.insert([[0], [[0.0, 0.0]]], timeout=TIMEOUT).timestamp >> 18) <= last_ms + 100:
            time.sleep(0.1)
        return now_ms


def run(folder, seed, clock):
    writer = Writer(seed)
    dice, everything = writer.dice, list(range(ALL_KEYS))
    writer.collection.load(timeout=TIMEOUT)
    for first in range(0, OLD_KEYS, 200):
        writer.write(list(range(first, first + 200)))
    for _ in range(2):
        writer.change(everything[:OLD_KEYS], 80)
        writer.change(everything[:OLD_KEYS], 80)
        writer.maintain()
    await_archived(folder, writer.collection.name)

    before, from_ms = dict(writer.rows), clock.find_gap()
    writer.write(list(range(OLD_KEYS, OLD_KEYS + 50)))
    first_rows = writer.rows | before
    for _ in range(5):
        writer.change(everything[:OLD_KEYS], 200, in_partition=dice.random() < 0.3)
        first_rows = writer.rows | first_rows
    changed = [number for number in everything if before.get(number) != writer.rows.get(number)]
    to_ms = clock.find_gap()

    writer.touched.clear()
    for _ in range(2):
        writer.change(everything, 60)
        writer.maintain()
    removes_inserts = dice.random() < 0.5
    words = ["undo", "--collection", writer.collection.name, "--from", format_ms(from_ms), "--to", format_ms(to_ms)]
    words += ["--yes", "-w", "json"] + ["--inserts"] * removes_inserts
    report = undo_beside_writes(folder, words, writer, changed)

    wanted = before if removes_inserts else first_rows
    undone = [number for number in everything if number not in writer.touched and wanted.get(number) != writer.rows.get(number)]
    assert undone, "the seed undoes nothing"
    model = {number: row for number, row in writer.rows.items() if number not in undone}
    model.update({number: wanted[number] for number in undone if number in wanted})
    compare(seed, model)

    is_reversed = dice.random() < 0.4
    if is_reversed:
        subprocess.run(f"PATH=bin:$PATH {report['reversal']} --yes", shell=True, cwd=folder, check=True, stdout=sys.stderr)
        model = writer.rows
    retry(lambda: writer.collection.flush(timeout=TIMEOUT))
    compare(seed, model)
    with open(f"{folder}/model-{seed}.json", "w", encoding="utf-8") as file:
        json.dump(model, file)
    return {"seed": seed, "undone": len(undone), "reversed": is_reversed, **{key: report[key] for key in ("repaired", "killed")}}


def await_archived(folder, name):
    def check():
        assert "rows inserted" in eyrie(folder, ["history", "--collection", name, "--kind", "rows", "-v"])

    retry(check)


def undo_beside_writes(folder, words, writer, changed):
    """Writes keys of the mistake while the undo runs, and kills some undos once they have sent a request."""
    is_killed, hot, is_over = writer.dice.random() < 0.5, changed[::3], threading.Event()
    delay = writer.dice.choice([0, 0.005, 0.03, 0.3])

    def interfere():
        while not is_over.wait(0.1):
            writer.change(hot, 2)

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(interfere)
        try:
            collection_id = writer.collection.describe()["collection_id"]
            printed = kill_after_a_request(folder, words, collection_id, delay) if is_killed else None
            was_killed = is_killed and printed is None
            printed = printed or eyrie(folder, words)
        finally:
            is_over.set()
        writing.result()
    return {**json.loads(printed.splitlines()[-1])["done"], "killed": was_killed}


def kill_after_a_request(folder, words, collection_id, delay):
    """Returns the undo's output if it has ended before the kill."""

    def is_writing():
        journals = Path(folder).glob(f"eyrie/undo/{collection_id}-*.running")
        with suppress(FileNotFoundError):
            return any(b"sending" in path.read_bytes() for path in journals)
        return False

    with subprocess.Popen(command(folder, words), cwd=folder, stdout=subprocess.PIPE, text=True) as undo:
        undo.stdout.readline()
        while undo.poll() is None and not is_writing():
            time.sleep(0.002)
        time.sleep(delay)

        undo.send_signal(signal.SIGSTOP)
        undo.send_signal(signal.SIGKILL if is_writing() else signal.SIGCONT)
        printed = undo.stdout.read()
    assert undo.returncode in (0, -signal.SIGKILL), printed
    return printed if undo.returncode == 0 else None


def compare(seed, model):
    shape, collection = Shape(seed), Collection(f"seed_{seed}")
    options = {"consistency_level": "Strong", "timeout": TIMEOUT}
    every_key = 'id != ""' if shape.has_text_keys else "id > -1000"

    for partition in PARTITIONS if shape.placement == "partitions" else [None]:
        rows = [shape.make_row(number, version) for number, (version, place) in model.items() if place == partition]
        wanted = {row["id"]: normalize(row) for row in rows}
        names = [partition] if partition else None
        found = retry(lambda: collection.query(every_key, ["*"], names, **options))  # pylint: disable=cell-var-from-loop
        found = {row["id"]: normalize(dict(row)) for row in found}
        wrong = [key for key in wanted.keys() | found.keys() if wanted.get(key) != found.get(key)]
        differences = [describe_difference(key, found.get(key), wanted.get(key)) for key in wrong]
        assert not wrong, f"seed {seed}: {len(wrong)} rows differ: {'; '.join(differences)}"

    # a query hides a second row with the same key
    count = collection.query(every_key, ["count(*)"], **options)[0]["count(*)"]
    assert count == len(model), f"seed {seed}: {count} rows instead of {len(model)}"


def describe_difference(key, found, wanted):
    versions = [row and row["document"]["version"] for row in (found, wanted)]
    if versions[0] != versions[1]:
        return f"{key} has version {versions[0]}, not {versions[1]}"
    return f"{key} has {({name: found.get(name) for name in found | wanted if found.get(name) != wanted.get(name)})}"


def compare_saved(folder, seed):
    with open(f"{folder}/model-{seed}.json", encoding="utf-8") as file:
        compare(seed, {int(number): row for number, row in json.load(file).items()})


def command(folder, words):
    return [f"{folder}/bin/eyrie", "backup", *words, "--config", "eyrie.yaml"]


def eyrie(folder, words):
    done = subprocess.run(command(folder, words), cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: {done.stdout[-600:]} {done.stderr}"
    return done.stdout


def format_ms(unix_ms):
    return datetime.fromtimestamp(unix_ms // 1000, timezone.utc).strftime("%Y-%m-%dT%H:%M:%S") + f".{unix_ms % 1000:03}Z"


def main():
    address, verb, folder, *seeds = sys.argv[1:]
    retry(lambda: connections.connect(uri=f"http://{address}", timeout=10))
    work = partial(run, folder, clock=Clock()) if verb == "run" else partial(compare_saved, folder)
    with ThreadPoolExecutor(len(seeds)) as pool:
        print(json.dumps(list(pool.map(work, map(int, seeds)))))


if __name__ == "__main__":
    main()
