"""Collections that are dropped and restored while Milvus runs.

usage: collection_session.py HOST:PORT birds|zoo|drop-winter|load-winter|load-ants|more-ants|drop-zoo
       collection_session.py HOST:PORT drop|state [DATABASE.]NAME
       collection_session.py HOST:PORT names DATABASE
       collection_session.py HOST:PORT write|search [DATABASE.]NAME      until stdin is closed

`state` prints one line of JSON: equal lines mean equal schemas, indexes, aliases, rows and search results.
"""

import hashlib
import json
import logging
import select
import sys

import numpy as np

logging.disable(logging.CRITICAL)
from aliases import list_aliases  # noqa: E402
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections, db, utility  # noqa: E402

DIM = 16
TIMEOUT = 120
INDEX = {"index_type": "IVF_FLAT", "metric_type": "L2", "params": {"nlist": 8}}
# All clusters are searched, so the results do not depend on how an index was built.
SEARCH = {"metric_type": "L2", "params": {"nprobe": 8}}


def vector(number):
    return np.random.default_rng(number).random(DIM, dtype=np.float32).tolist()


def plain(name):
    fields = [FieldSchema("id", DataType.INT64, is_primary=True), FieldSchema("vector", DataType.FLOAT_VECTOR, dim=DIM)]
    return Collection(name, CollectionSchema(fields), shards_num=1)


def insert(collection, keys, partition=None):
    collection.insert([list(keys), [vector(key) for key in keys]], partition_name=partition)


def create_birds():
    """`birds`, with 2,993 rows after its deletes, and `fish` beside it."""
    fields = [
        FieldSchema("id", DataType.INT64, is_primary=True, auto_id=True),
        FieldSchema("species", DataType.VARCHAR, max_length=32, is_partition_key=True, description="in Latin"),
        FieldSchema("ring", DataType.JSON),
        FieldSchema("clutches", DataType.ARRAY, element_type=DataType.INT64, max_capacity=4),
        FieldSchema("vector", DataType.FLOAT_VECTOR, dim=DIM),
    ]
    schema = CollectionSchema(fields, description="ringed birds", enable_dynamic_field=True)
    properties = {"collection.autocompaction.enabled": "false"}
    birds = Collection("birds", schema, shards_num=1, num_partitions=2, consistency_level="Session", properties=properties)
    fish = plain("fish")
    rows = [
        {"species": f"species {n % 9}", "ring": {"number": n}, "clutches": [n, n % 4], "vector": vector(n), "note": f"seen {n}"}
        for n in range(3000)
    ]
    keys = birds.insert(rows).primary_keys
    birds.delete(f"id in {list(keys[:7])}")
    insert(fish, range(100))
    for collection in (birds, fish):
        collection.flush(timeout=TIMEOUT)
        collection.create_index("vector", INDEX, index_name="by_vector", timeout=TIMEOUT)
        collection.load(_async=True)
    # Later releases refuse to drop a collection that has an alias.
    if utility.get_server_version().lstrip("v").startswith("2.3"):
        utility.create_alias("birds", "current")
    for name in ("birds", "fish"):
        utility.wait_for_loading_complete(name, timeout=TIMEOUT)


def create_zoo():
    """The database `zoo`: `ants` has partitions and an alias, and is loaded; `bees` has neither index nor alias."""
    db.create_database("zoo")
    db.using_database("zoo")
    ants, bees = plain("ants"), plain("bees")
    for partition, keys in (("winter", range(200)), ("summer", range(200, 500))):
        ants.create_partition(partition)
        insert(ants, keys, partition)
    # a key that is deleted and written again
    ants.delete("id in [1, 2]")
    insert(ants, [1], "winter")
    insert(bees, range(50))
    ants.flush(timeout=TIMEOUT)
    bees.flush(timeout=TIMEOUT)
    ants.create_index("vector", INDEX, timeout=TIMEOUT)
    ants.load(timeout=TIMEOUT)
    utility.create_alias("ants", "colony")


def contents(name):
    """The rows and search results that this name or alias leads to."""
    collection = Collection(name)
    rows = collection.query("id >= 0", output_fields=["*"], consistency_level="Strong")
    rows = json.dumps(sorted(rows, key=lambda row: row["id"]), sort_keys=True, default=lambda value: np.asarray(value).tolist())
    queries = [vector(1_000_000 + n) for n in range(5)]
    searches = [collection.search(queries, "vector", SEARCH, limit=10, consistency_level="Strong")]
    if any(field.name == "species" for field in collection.schema.fields):
        # Milvus searches only the partition of this key.
        expr = 'species == "species 4" and ring["number"] > 99 and array_contains(clutches, 2)'
        searches.append(collection.search(queries, "vector", SEARCH, limit=10, expr=expr, consistency_level="Strong"))
    nearest = [list(hits.ids) for found in searches for hits in found]
    assert all(len(ids) == 10 for ids in nearest), nearest
    return {"rows": len(json.loads(rows)), "sha256": hashlib.sha256(rows.encode()).hexdigest(), "nearest": nearest}


def state(database, name):
    collection = Collection(name)
    described = collection.describe()
    is_loaded = utility.load_state(name).name == "Loaded"
    kept = ("description", "num_shards", "fields", "consistency_level", "properties", "enable_dynamic_field")
    return {
        "definition": json.loads(json.dumps({key: described.get(key) for key in kept}, default=str)),
        "partitions": sorted(partition.name for partition in collection.partitions),
        "indexes": {index.index_name: [index.field_name, index.params] for index in collection.indexes},
        "contents": contents(name) if is_loaded else {"rows": collection.num_entities},
        "loaded": is_loaded,
        "aliases": {alias: contents(alias) for alias in list_aliases(database, name) if is_loaded},
    }


def is_stdin_open():
    return not select.select([sys.stdin], [], [], 0.1)[0]


def write(name):
    """Every call must succeed, and every row must be found."""
    collection = Collection(name)
    key = 10_000
    while is_stdin_open():
        insert(collection, [key])
        found = collection.search([vector(key)], "vector", SEARCH, limit=1, consistency_level="Strong")
        assert list(found[0].ids) == [key], (key, found[0].ids)
        print(f"found {key}", flush=True)
        key += 1


def search(name):
    """Keeps the name in the cache of Milvus's proxy. Calls may fail while the name is moved."""
    collection = Collection(name)
    while is_stdin_open():
        try:
            collection.search([vector(0)], "vector", SEARCH, limit=1, timeout=5)
            print("found", flush=True)
        except Exception:  # pylint: disable=broad-except
            print("failed", flush=True)


def main():
    address, what, *names = sys.argv[1:]
    host, port = address.split(":")
    connections.connect(host=host, port=port, timeout=60)
    database, _, name = "".join(names).rpartition(".")
    if what in ("drop-winter", "load-winter", "load-ants", "more-ants", "drop-zoo"):
        database = "zoo"
    db.using_database(name if what == "names" else database or "default")

    result = None
    if what == "birds":
        create_birds()
    elif what == "zoo":
        create_zoo()
    elif what == "drop":
        utility.drop_collection(name, timeout=TIMEOUT)
    elif what == "drop-winter":
        winter = Collection("ants").partition("winter")
        winter.release()
        Collection("ants").drop_partition("winter")
    elif what in ("load-winter", "load-ants"):
        Collection("ants").release()
        Collection("ants").load(["winter"] if what == "load-winter" else None, timeout=TIMEOUT)
    elif what == "more-ants":
        insert(Collection("ants"), range(500, 510), "summer")
        Collection("ants").flush(timeout=TIMEOUT)
    elif what == "drop-zoo":
        utility.drop_alias("colony")
        for collection in utility.list_collections():
            utility.drop_collection(collection, timeout=TIMEOUT)
        db.using_database("default")
        db.drop_database("zoo")
    elif what == "names":
        result = sorted(utility.list_collections())
    elif what == "state":
        result = state(database or "default", name)
    else:
        result = {"write": write, "search": search}[what](name)
    print(json.dumps(result, sort_keys=True))


if __name__ == "__main__":
    main()
