"""Makes the mistakes in a real Milvus whose undoing can surprise.

usage: milvus_mistakes.py HOST:PORT prepare        `birds`; `twice`, with repeated primary keys; `brief`, with a TTL
       milvus_mistakes.py HOST:PORT delete         600 of the 1,000 birds
       milvus_mistakes.py HOST:PORT count NAME      loads it first
       milvus_mistakes.py HOST:PORT values NAME     the first element of each vector, by key
       milvus_mistakes.py HOST:PORT release NAME    prints its ID
       milvus_mistakes.py HOST:PORT insert NAME     one more row, which is not flushed
       milvus_mistakes.py HOST:PORT drop NAME
       milvus_mistakes.py HOST:PORT fleeting NAME   100 rows with a TTL of 20 seconds
       milvus_mistakes.py HOST:PORT ttl NAME
"""

import sys
import time

from milvus_rows import retry
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections

TIMEOUT = 60
INDEX = {"index_type": "FLAT", "metric_type": "L2", "params": {}}


def create(name, keys, **options):
    fields = [FieldSchema("id", DataType.INT64, is_primary=True), FieldSchema("vector", DataType.FLOAT_VECTOR, dim=4)]
    collection = Collection(name, CollectionSchema(fields), **options)
    collection.create_index("vector", INDEX, timeout=TIMEOUT)
    collection.insert([keys, [[float(key)] * 4 for key in keys]])
    return collection


def main():
    address, command, *names = sys.argv[1:]
    retry(lambda: connections.connect(uri=f"http://{address}", timeout=10))
    if command == "prepare":
        create("twice", [1, 2, 3]).insert([[2], [[9.0] * 4]])
        create("brief", [1], properties={"collection.ttl.seconds": 3600})
        create("birds", list(range(1000))).load(timeout=TIMEOUT)
    elif command == "delete":
        time.sleep(2)
        Collection("birds").delete(f"id in {list(range(600))}")
    elif command == "release":
        Collection(names[0]).release(timeout=TIMEOUT)
        print(Collection(names[0]).describe()["collection_id"])
    elif command == "insert":
        Collection(names[0]).insert([[1000], [[1000.0] * 4]])
    elif command == "values":
        Collection(names[0]).load(timeout=TIMEOUT)
        rows = Collection(names[0]).query("id >= 0", ["vector"], consistency_level="Strong", timeout=TIMEOUT)
        print(*(int(row["vector"][0]) for row in sorted(rows, key=lambda row: row["id"])))
    elif command == "fleeting":
        create(names[0], list(range(100)), properties={"collection.ttl.seconds": 20})
    elif command == "ttl":
        print(dict(Collection(names[0]).describe()["properties"]).get("collection.ttl.seconds"))
    elif command == "drop":
        Collection(names[0]).drop(timeout=TIMEOUT)
    else:
        Collection(names[0]).load(timeout=TIMEOUT)
        print(len(Collection(names[0]).query("id >= 0", consistency_level="Strong", timeout=TIMEOUT)))


if __name__ == "__main__":
    main()
