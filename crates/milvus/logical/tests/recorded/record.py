"""Records what a real Milvus and Zilliz's milvus-backup write, for the tests in `cases/recorded.rs`.

usage: record.py FOLDER MILVUS_BACKUP [ITS FLAGS]

It needs an empty standalone Milvus on its default ports, with `mq.type: woodpecker` and its default bucket on MinIO.

FOLDER/backup/one   a backup of `birds` and `notes` by Zilliz's program
FOLDER/bucket       the logs of `notes`, as Milvus's bucket has them
FOLDER/queue.json   the inserts and deletes of `notes` in Milvus's queue, and what its analyzer returns for their titles
"""

import base64
import json
import struct
import subprocess
import sys
import time
from pathlib import Path

import boto3
import numpy
from pymilvus import DataType, Function, FunctionType, MilvusClient

BUCKET = "a-bucket"
ENGLISH = {"type": "english"}
TEXTS = ["Herons are running, the HERON runs", "", "ΟΔΟΣ İstanbul straße 12_ab x²", "苍鹭 在河边。", "a" * 150, "nul\0after"]

milvus = MilvusClient(token="root:Milvus")
s3 = boto3.client("s3", endpoint_url="http://127.0.0.1:9000")


def fill_birds():
    """Keys 0 to 9 in `north` and 10 to 19 in `south`; then 0 and 1 are upserted, and 2, 3, 10 and 11 deleted."""
    milvus.create_collection("birds", 2, enable_dynamic_field=False)
    for first, partition in [(0, "north"), (10, "south")]:
        milvus.create_partition("birds", partition)
        rows = [{"id": key, "vector": [key, 1]} for key in range(first, first + 10)]
        milvus.insert("birds", rows, partition_name=partition)
    milvus.flush("birds")

    milvus.upsert("birds", [{"id": key, "vector": [key, 2]} for key in [0, 1]], partition_name="north")
    milvus.delete("birds", ids=[2], partition_name="north")
    milvus.delete("birds", ids=[10], partition_name="south")
    milvus.delete("birds", ids=[3, 11])


def fill_notes():
    """Keys 0 to 5, then two added fields, the keys 6 and 7, and the delete of 4."""
    schema = milvus.create_schema(enable_dynamic_field=True)
    schema.add_field("id", DataType.INT64, is_primary=True)
    schema.add_field("vector", DataType.INT8_VECTOR, dim=2)
    for text, terms, analyzer in [("body", "terms", {}), ("title", "stems", {"analyzer_params": ENGLISH})]:
        schema.add_field(text, DataType.VARCHAR, max_length=200, enable_analyzer=True, **analyzer)
        schema.add_field(terms, DataType.SPARSE_FLOAT_VECTOR)
        schema.add_function(Function(terms, FunctionType.BM25, [text], [terms]))
    schema.add_field("maybe", DataType.INT32, nullable=True)
    milvus.create_collection("notes", schema=schema)

    def row(key):
        text, vector = TEXTS[key % len(TEXTS)], numpy.array([key, -1], dtype=numpy.int8)
        return {"id": key, "vector": vector, "body": text, "title": text, "maybe": key if key % 2 else None, "x": key}

    milvus.insert("notes", [row(key) for key in range(6)])
    milvus.add_collection_field("notes", "later", DataType.INT64, nullable=True)
    milvus.add_collection_field("notes", "preset", DataType.VARCHAR, max_length=9, nullable=True, default_value="none")
    milvus.insert("notes", [row(6) | {"later": 60, "preset": "own"}, row(7) | {"later": None, "preset": None}])
    milvus.delete("notes", ids=[4])
    milvus.flush("notes")
    return milvus.describe_collection("notes")["collection_id"]


def read_objects(prefix):
    for page in s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=prefix):
        for entry in page.get("Contents", []):
            yield entry["Key"], s3.get_object(Bucket=BUCKET, Key=entry["Key"])["Body"].read()


def read_fields(message):
    """The numbers and contents of a protobuf message that has only length-delimited fields."""
    while message:
        number, length, shift, at = message[0] >> 3, 0, 0, 1
        while True:
            length |= (message[at] & 127) << shift
            shift, at = shift + 7, at + 1
            if message[at - 1] < 128:
                break
        yield number, message[at : at + length]
        message = message[at + length :]


def read_messages(collection):
    """A record of Woodpecker has a checksum, a type and a length; one of type 2 is a message."""
    messages = {}
    for key, block in read_objects("files/wp/"):
        while key.endswith(".blk") and len(block) >= 9:
            _, kind, length = struct.unpack("<IBI", block[:9])
            record, block = block[9 : 9 + length], block[9 + length :]
            fields = list(read_fields(record)) if kind == 2 else []
            pairs = (dict(read_fields(pair)) for number, pair in fields if number == 2)
            properties = {pair[1].decode(): pair.get(2, b"").decode() for pair in pairs}
            if properties.get("_t") in ("2", "3") and f"_{collection}v" in properties.get("_vc", ""):
                payload = base64.b64encode(dict(fields)[1]).decode()
                messages[int(properties["_tt"], 36)] = {"properties": properties, "payload": payload}
    return [messages[time] for time in sorted(messages)]


def save(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


def main(folder, *program):
    fill_birds()
    notes = fill_notes()
    time.sleep(10)  # for the sorting of the flushed segments
    subprocess.run([*program, "create", "-n", "one"], check=True)

    for key, content in read_objects("backup/one/"):
        save(Path(folder, key), content)
    for kind in ["insert_log", "delta_log", "stats_log", "bm25_stats"]:
        for key, content in read_objects(f"files/{kind}/{notes}/"):
            # Salvage reads only the names of statistics.
            save(Path(folder, "bucket", key.removeprefix("files/")), b"" if "stats" in kind else content)

    results = milvus.run_analyzer(TEXTS, analyzer_params=ENGLISH, with_hash=True)
    hashes = {text: [token["hash"] for token in result.tokens] for text, result in zip(TEXTS, results)}
    queue = {"messages": read_messages(notes), "hashes": hashes}
    save(Path(folder, "queue.json"), json.dumps(queue, indent=1).encode() + b"\n")


main(*sys.argv[1:])
