"""Collections whose files a test deletes, and a load under which the bucket is checked.

usage: milvus_heal.py HOST:PORT prepare|try|rows NAME...
       milvus_heal.py HOST:PORT churn

`prepare` makes released collections of two indexed segments, each with deletes, and prints their IDs. `try` begins to load them,
and prints those that are loaded a little later. `rows` loads them, checks every row and a search, and prints how many rows each
has. `churn` writes, compacts and drops until it is killed.
"""

import itertools
import json
import os
import sys
import time

import numpy as np
from milvus_session import PATIENCE, SMALL, insert, schema, vector
from pymilvus import Collection, connections, utility

INDEX = {"index_type": "IVF_FLAT", "metric_type": "L2", "params": {"nlist": 16}}
DELETED = [1, 2, 3, SMALL + 1, SMALL + 2, SMALL + 3]


def flush(names):
    connections._fetch_handler("default").flush(names, timeout=PATIENCE)


def prepare(names):
    collections = [Collection(name, schema(), shards_num=1) for name in names]
    for first in (0, SMALL):
        for collection in collections:
            insert(collection, first, SMALL)
            collection.delete(f"id in {[key for key in DELETED if first <= key < first + SMALL]}")
        flush(names)
    for collection in collections:
        collection.create_index("vector", INDEX, timeout=PATIENCE, sync=False)
    wait_for_indexes(names)
    return {collection.name: collection.describe()["collection_id"] for collection in collections}


def wait_for_indexes(names):
    def is_indexed(name):
        progress = utility.index_building_progress(name)
        return progress["indexed_rows"] >= progress["total_rows"] > 0

    until(lambda: all(map(is_indexed, names)))


def until(check):
    """A healthy Milvus may still be starting, so errors count as "not yet"."""
    end = time.time() + PATIENCE
    while True:
        try:
            if result := check():
                return result
        except Exception:  # pylint: disable=broad-except
            if time.time() > end:
                raise
        if time.time() > end:
            sys.exit("timed out")
        time.sleep(0.5)


def try_to_load(names):
    for name in names:
        Collection(name).load(_async=True)
    time.sleep(8)
    return [name for name in names if utility.loading_progress(name)["loading_progress"] == "100%"]


def rows(names):
    wait_for_indexes(names)
    for name in names:
        until(lambda name=name: Collection(name).load(_async=True) or True)
    counts = {}
    for name in names:
        collection = Collection(name)
        until(lambda name=name: utility.loading_progress(name)["loading_progress"] == "100%")
        found = until(lambda c=collection: c.query("id >= 0", output_fields=["id", "vector"], consistency_level="Strong"))
        assert all(np.array_equal(np.float32(row["vector"]), vector(row["id"])) for row in found), name
        back = {row["id"] for row in found} & set(DELETED)
        # After 2.3, deletes are given up without their rows; the test counts those that reappear.
        may_reappear = name == "deletes" and "EYRIE_MILVUS_HOME" in os.environ
        assert not back or may_reappear, f"deleted rows of {name} are back"

        key = found[-1]["id"]
        hits = collection.search([vector(key).tolist()], "vector", {"metric_type": "L2", "params": {"nprobe": 16}}, limit=1)
        assert list(hits[0].ids) == [key], name
        counts[name] = len(found)
        collection.release()
    return counts


def churn():
    steady = Collection("steady", schema(), shards_num=2)
    steady.create_index("vector", INDEX, timeout=PATIENCE)
    for turn in itertools.count():
        # what is dropped in one turn is collected during the next ones
        brief = Collection(f"brief_{turn}", schema(), shards_num=1)
        insert(brief, 0, SMALL if turn % 3 == 0 else 20)
        insert(steady, turn * 40, 40)
        steady.delete(f"id in {list(range(max(0, turn * 40 - 40), turn * 40, 2)) or [0]}")
        flush([steady.name, brief.name])
        brief.create_index("vector", INDEX, timeout=PATIENCE)
        steady.compact(timeout=PATIENCE)
        if turn % 2:
            brief.drop_index(timeout=PATIENCE)
        time.sleep(1)
        brief.drop(timeout=PATIENCE)
        print(f"turn {turn}", flush=True)


def main():
    address, what, *names = sys.argv[1:]
    host, port = address.split(":")
    connections.connect(host=host, port=port, timeout=60)
    print(json.dumps(churn() if what == "churn" else {"prepare": prepare, "try": try_to_load, "rows": rows}[what](names)))


if __name__ == "__main__":
    main()
