"""Writes rows to a real Milvus, or compares all its rows with a list.

usage: milvus_rows.py HOST:PORT write '[["create", "birds", SHARDS], ["insert", "birds", FIRST, END], ["flush", "birds"]]'
       milvus_rows.py HOST:PORT compare '{"birds": [KEY, …]}'

The other writes are ["delete", NAME, FIRST, END] and ["drop", NAME]. `write` prints the ID of each collection as JSON.
"""

import json
import sys
import time

import numpy as np
from milvus_session import PATIENCE, insert, schema, vector
from pymilvus import Collection, connections, utility

INDEX = {"index_type": "IVF_FLAT", "metric_type": "L2", "params": {"nlist": 16}}
# It probes all lists, so the result is exact.
SEARCH = {"metric_type": "L2", "params": {"nprobe": 16}}


def write(verb, name, *numbers):
    if verb == "create":
        collection = Collection(name, schema(), shards_num=numbers[0])
        collection.create_index("vector", INDEX, timeout=PATIENCE)
        collection.load(timeout=PATIENCE)
    elif verb == "insert":
        insert(Collection(name), numbers[0], numbers[1] - numbers[0])
    elif verb == "delete":
        Collection(name).delete(f"id in {list(range(*numbers))}", timeout=PATIENCE)
    elif verb == "flush":
        Collection(name).flush(timeout=PATIENCE)
    elif verb == "drop":
        utility.drop_collection(name, timeout=PATIENCE)
    else:
        sys.exit(f"unknown write: {verb}")


def compare(expected):
    names = sorted(utility.list_collections())
    assert names == sorted(expected), f"the collections are {names}"

    for name, keys in expected.items():
        collection = Collection(name)
        options = {"consistency_level": "Strong", "timeout": 20}
        rows = collection.query("id >= 0", output_fields=["id", "tag", "vector"], **options)
        found = {row["id"] for row in rows}
        assert found == set(keys), f"{name} lacks {sorted(set(keys) - found)} and has extra {sorted(found - set(keys))}"
        for row in rows:
            is_same = np.array_equal(np.asarray(row["vector"], dtype=np.float32), vector(row["id"]))
            assert is_same and row["tag"] == f"row {row['id']}", f"row {row['id']} of {name} has other content"

        # A query merges rows with the same key; the count does not.
        count = collection.query("id >= 0", output_fields=["count(*)"], **options)[0]["count(*)"]
        assert count == len(keys), f"{name} counts {count} rows instead of {len(keys)}"

        probes = [keys[0], keys[-1]]
        hits = collection.search([vector(key).tolist() for key in probes], "vector", SEARCH, limit=1, **options)
        assert [hit.ids[0] for hit in hits] == probes, f"a search in {name} does not find {probes}"


def retry(action):
    """Milvus may still be starting, or loading its collections."""
    end = time.time() + PATIENCE
    while True:
        try:
            return action()
        except Exception:  # pylint: disable=broad-except
            if time.time() > end:
                raise
            time.sleep(1)


def main():
    address, command, argument = sys.argv[1:]
    host, port = address.split(":")
    retry(lambda: connections.connect(host=host, port=port, timeout=10))
    if command == "compare":
        retry(lambda: compare(json.loads(argument)))
        return

    for step in json.loads(argument):
        write(*step)
    print(json.dumps({name: Collection(name).describe()["collection_id"] for name in utility.list_collections()}))


if __name__ == "__main__":
    main()
