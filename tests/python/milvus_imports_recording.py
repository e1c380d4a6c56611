"""Imports with every outcome, and the schemas of Milvus 3.0.8. `tests/quick/imports.rs` expects exactly these rows.

Milvus's bucket must have `in/rows.json` with the keys 100 to 119.

usage: milvus_imports_recording.py HOST:PORT
"""

import json
import sys
import time
import urllib.request

from pymilvus import DataType, MilvusClient

client = MilvusClient(f"http://{sys.argv[1]}", token="root:Milvus")
is_release_3 = client.get_server_version().lstrip("v").startswith("3.")


def call_import(verb, **body):
    url = f"http://{sys.argv[1]}/v2/vectordb/jobs/import/{verb}"
    with urllib.request.urlopen(url, json.dumps(body).encode()) as response:
        answer = json.load(response)
    assert answer["code"] == 0, answer
    return answer.get("data")


def wait_for(job, state):
    end = time.monotonic() + 200
    while (found := call_import("describe", jobId=job)["state"]) != state:
        assert time.monotonic() < end, found
        time.sleep(0.5)


def start_schema():
    schema = client.create_schema().add_field("id", DataType.INT64, is_primary=True)
    return schema.add_field("vector", DataType.FLOAT_VECTOR, dim=2)


def create(name, schema, **options):
    indexes = client.prepare_index_params()
    indexes.add_index("vector", "FLAT", metric_type="L2")
    client.create_collection(name, schema=schema, index_params=indexes, **options)


def begin_import(name, file="in/rows.json", **options):
    """Into a new collection with ten rows in two shards."""
    create(name, start_schema(), num_shards=2)
    client.insert(name, [{"id": key, "vector": [key, 1]} for key in range(10)])
    client.flush(name)
    return call_import("create", collectionName=name, files=[[file]], options=options)["jobId"]


def write_clips():
    """Ten flushed rows, a member that is added to their struct, ten more rows, and a snapshot of the first ten."""
    members = client.create_struct_field_schema().add_field("start", DataType.INT64)
    members.add_field("marks", DataType.ARRAY, element_type=DataType.INT32, max_capacity=4, element_nullable=True)
    schema = start_schema()
    schema.add_field("sizes", DataType.ARRAY, element_type=DataType.FLOAT, max_capacity=4, element_nullable=True)
    schema.add_field("clips", DataType.ARRAY, element_type=DataType.STRUCT, struct_schema=members, max_capacity=4)
    create("clips", schema)

    def insert(keys, **more):
        clips = [{"start": 1, "marks": [2, None], **more}, {"start": 3, "marks": [], **more}]
        client.insert("clips", [{"id": key, "vector": [key, 1], "sizes": [1.5, None], "clips": clips} for key in keys])

    insert(range(10))
    client.flush("clips")
    client.create_snapshot("nightly", "clips")
    client.add_collection_field("clips", "clips[language]", DataType.VARCHAR, max_length=8, nullable=True)
    insert(range(10, 20), language="en")


wait_for(begin_import("completed"), "Completed")
wait_for(begin_import("failed", "in/absent.json"), "Failed")
if is_release_3:
    jobs = {name: begin_import(name, auto_commit="false") for name in ("committed", "aborted", "uncommitted")}
    for job in jobs.values():
        wait_for(job, "Uncommitted")
    call_import("commit", jobId=jobs["committed"])
    wait_for(jobs["committed"], "Completed")
    call_import("abort", jobId=jobs["aborted"])
    wait_for(jobs["aborted"], "Failed")
    write_clips()
time.sleep(3)
