"""Writes rows with a key and a price to a real Milvus, and says which it has.

usage: milvus_prices.py HOST:PORT STEP…

Each step is a JSON list:
  ["create", NAME, HAS_GENERATED_KEYS]
  ["insert" | "upsert", NAME, FIRST, END, PRICE]    the rows with these numbers, which are their keys unless those are generated
  ["delete", NAME, FIRST, END]
  ["delete_keys", NAME, FIRST, END]                 also names the keys that have no row
  ["import", NAME, FILE, FIRST, END, PRICE]
  ["flush" | "drop", NAME]
  ["pause"]                                         longer than the second of an event in the history
  ["time"]                                          notes a time between the writes before and after it
  ["read", NAME]                                    notes its rows as ranges [FIRST, END, PRICE], their count, and their keys
  ["count", NAME, PRICE…]                           notes the number of rows with each price

It prints these notes as JSON.
"""

import json
import sys
import time

from milvus_rows import retry
from milvus_undo import Clock, format_ms
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections, utility

TIMEOUT = 120
STRONG = {"consistency_level": "Strong", "timeout": TIMEOUT}


def create(name, has_generated_keys):
    fields = [
        FieldSchema("id", DataType.INT64, is_primary=True, auto_id=has_generated_keys),
        FieldSchema("number", DataType.INT64),
        FieldSchema("price", DataType.INT64),
        FieldSchema("vector", DataType.FLOAT_VECTOR, dim=4),
    ]
    collection = Collection(name, CollectionSchema(fields), shards_num=2 if has_generated_keys else 1)
    collection.create_index("vector", {"index_type": "FLAT", "metric_type": "L2", "params": {}}, timeout=TIMEOUT)
    collection.load(timeout=TIMEOUT)


def make_rows(collection, first, end, price):
    key = lambda number: {} if collection.schema.auto_id else {"id": number}
    return [{**key(n), "number": n, "price": price, "vector": [float(n)] * 4} for n in range(first, end)]


def import_rows(collection, path, *rows):
    with open(path, "w", encoding="utf-8") as file:
        json.dump({"rows": make_rows(collection, *rows)}, file)
    task = utility.do_bulk_insert(collection.name, [path])
    while (state := utility.get_bulk_insert_state(task)).state_name != "Completed":
        assert "Failed" not in state.state_name, state
        time.sleep(0.3)


def read(collection):
    rows = sorted(collection.query("number >= 0", ["number", "price", "vector"], **STRONG), key=lambda row: row["number"])
    ranges = []
    for row in rows:
        assert list(row["vector"]) == [row["number"]] * 4, row
        if ranges and ranges[-1][1:] == [row["number"], row["price"]]:
            ranges[-1][1] += 1
        else:
            ranges.append([row["number"], row["number"] + 1, row["price"]])
    count = collection.query("number >= 0", ["count(*)"], **STRONG)[0]["count(*)"]
    return {"ranges": ranges, "count": count, "keys": [row["id"] for row in rows]}


def count_prices(collection, *prices):
    return [collection.query(f"price == {price}", ["count(*)"], **STRONG)[0]["count(*)"] for price in prices]


def write(verb, collection, *arguments):
    if verb == "delete_keys":
        return collection.delete(f"id in {list(range(*arguments))}", timeout=TIMEOUT)
    if verb != "delete":
        return getattr(collection, verb)(make_rows(collection, *arguments), timeout=TIMEOUT)
    rows = collection.query(f"{arguments[0]} <= number < {arguments[1]}", **STRONG)
    return collection.delete(f"id in {[row['id'] for row in rows]}", timeout=TIMEOUT)


def main():
    address, *steps = sys.argv[1:]
    retry(lambda: connections.connect(uri=f"http://{address}", timeout=10))
    result = {"times": []}
    for verb, *arguments in map(json.loads, steps):
        if verb == "pause":
            time.sleep(2)
        elif verb == "time":
            result["times"].append(format_ms(Clock().find_gap()))
        elif verb == "create":
            create(*arguments)
        elif verb == "flush":
            retry(Collection(arguments[0]).flush)
        elif verb == "drop":
            utility.drop_collection(arguments[0], timeout=TIMEOUT)
        elif verb == "import":
            import_rows(Collection(arguments[0]), *arguments[1:])
        elif verb == "read":
            result.update(read(Collection(arguments[0])))
        elif verb == "count":
            result["counts"] = count_prices(Collection(arguments[0]), *arguments[1:])
        else:
            write(verb, Collection(arguments[0]), *arguments[1:])
    print(json.dumps(result))


if __name__ == "__main__":
    main()
