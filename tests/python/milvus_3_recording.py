"""Makes a new Milvus 3.0 write the fixtures in `crates/milvus/formats/tests`. `version_3/README.md` there has the steps.

usage: milvus_3_recording.py MILVUS_HOST:PORT ETCD_HOST:PORT STAGE...
"""

import base64
import json
import sys
import time
import urllib.request

from pymilvus import DataType, Function, FunctionType, MilvusClient

client = MilvusClient(f"http://{sys.argv[1]}", token="root:Milvus")


def configure(settings):
    """Milvus reads its settings in etcd every five seconds."""
    for name, value in settings.items():
        pair = {"key": f"by-dev/config/{name}", "value": value}
        body = json.dumps({part: base64.b64encode(text.encode()).decode() for part, text in pair.items()})
        urllib.request.urlopen(f"http://{sys.argv[2]}/v3/kv/put", body.encode())
    time.sleep(7)


def start_schema():
    schema = client.create_schema()
    schema.add_field("id", DataType.INT64, is_primary=True)
    schema.add_field("vector", DataType.FLOAT_VECTOR, dim=4)
    return schema


def make_row(key, **values):
    return {"id": key, "vector": [key, 0, 0, 0], **values}


def create_index(name):
    indexes = client.prepare_index_params()
    indexes.add_index("vector", "HNSW", metric_type="L2")
    client.create_index(name, indexes)


def noise(row):
    return (row * 2654435761 % 2**32) >> 8


def prose(row):
    return f"{row} " + "".join(["heron ", "gull ", "Möwe ", "鳥 "][noise(row + word) % 4] for word in range(60 + row))


def write_shapes():
    """Storage version 2: a snapshot with a deleted index, its restore, a JSON index and an analyzer's file."""
    client.add_file_resource("terms", "files/dict/terms.txt")
    client.create_collection("shapes", schema=start_schema().add_field("extra", DataType.JSON))
    client.insert("shapes", [make_row(key, extra={"a": key}) for key in range(1100)])
    client.flush("shapes")
    create_index("shapes")
    client.create_snapshot("nightly", "shapes")

    job = client.restore_snapshot("nightly", "shapes", "copy")
    while "Completed" not in str(client.get_restore_snapshot_state(job).state):
        time.sleep(1)

    client.drop_index("shapes", "vector")
    configure({"dataCoord.index.storePathVersion": "1"})
    create_index("shapes")


def write_mixed():
    """A snapshot with a dropped segment of storage version 2, and one of version 3 that has changed since."""
    configure({"dataCoord.compaction.storageVersion.enabled": "false", "dataCoord.sortCompaction.enable": "false"})
    client.create_collection("mixed", schema=start_schema())
    client.create_partition("mixed", "old")
    client.insert("mixed", [make_row(key) for key in range(10)], partition_name="old")
    client.flush("mixed")

    configure({"common.storage.useLoonFFI": "true"})
    client.insert("mixed", [make_row(key) for key in range(10, 20)])
    client.flush("mixed")
    client.create_snapshot("weekly", "mixed")

    client.drop_partition("mixed", "old")
    client.delete("mixed", ids=[10], partition_name="_default")
    client.flush("mixed")
    client.insert("shapes", [make_row(2000, extra={})])


def write_birds():
    """The keys 1 to 6 in two sets of files, which Milvus then sorts into one. The key 2 is deleted."""
    configure({"dataNode.segment.insertBufSize": "1", "dataNode.text.inlineThreshold": "64"})
    schema = start_schema()
    schema.add_field("body", DataType.TEXT, nullable=True, enable_analyzer=True, analyzer_params={"type": "english"})
    schema.add_field("terms", DataType.SPARSE_FLOAT_VECTOR)
    schema.add_field("note", DataType.VARCHAR, max_length=99)
    schema.add_function(Function("bm25", FunctionType.BM25, ["body"], ["terms"]))
    client.create_collection("birds", schema=schema)

    bodies = ["short", prose(3), None, prose(7), "", prose(0)]
    rows = [make_row(key, body=body, note=f"draft {key}") for key, body in enumerate(bodies, 1)]
    for part in rows[:4], rows[4:]:
        client.insert("birds", part)
        time.sleep(3)
    client.flush("birds")
    client.delete("birds", ids=[2])
    client.flush("birds")


def write_stories():
    """A file of long texts for each kind: different, equal and repeated ones."""
    client.create_collection("stories", schema=start_schema().add_field("body", DataType.TEXT))
    for numbers in range(40), [7] * 3, [noise(row) % 3 for row in range(60)]:
        client.insert("stories", [make_row(key, body=prose(number)) for key, number in enumerate(numbers)])
        time.sleep(3)
    client.flush("stories")


def write_vortex():
    """Rows in the format Vortex."""
    configure({"dataNode.storage.format": "vortex"})
    client.create_collection("vortex", schema=start_schema())
    client.insert("vortex", [make_row(key) for key in range(1, 7)])
    client.flush("vortex")


def write_local():
    """For a Milvus with local storage: a snapshot with a dropped segment."""
    client.create_collection("birds", schema=start_schema())
    client.create_partition("birds", "old")
    client.insert("birds", [make_row(key) for key in range(10)], partition_name="old")
    client.flush("birds")
    time.sleep(10)
    client.create_snapshot("nightly", "birds")
    client.drop_partition("birds", "old")


for stage in sys.argv[3:]:
    globals()[f"write_{stage}"]()
