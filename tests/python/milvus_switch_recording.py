"""Records one stage of a Milvus that switches its queue. `rows/switch.rs` expects exactly these rows.

usage: milvus_switch_recording.py STAGE VOLUME RECORDING

Milvus runs on its default ports, with `data` and `rdb_data` in VOLUME. `etcdctl` must reach its store.
"""

import json
import shutil
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

from pymilvus import MilvusClient

# Milvus saves the checkpoints of its streaming node every ten seconds.
SETTLE_SECS = 15


def main() -> None:
    stage, volume, recording = sys.argv[1:]
    write(MilvusClient(token="root:Milvus"), int(stage))
    time.sleep(SETTLE_SECS)

    watch = ["timeout", "3", "etcdctl", "watch", "--prefix", "", "--rev", "1", "-w", "json"]
    revisions = subprocess.run(watch, stdout=subprocess.PIPE, check=False).stdout
    folder = Path(recording, stage)
    shutil.copytree(volume, folder, ignore=shutil.ignore_patterns("cache", "pprof", "LOG*", "OPTIONS*"))
    (folder / "revisions.jsonl").write_bytes(revisions)


def write(client: MilvusClient, stage: int) -> None:
    def insert(name: str, first: int, end: int) -> None:
        client.insert(name, [{"id": key, "vector": [key, 1]} for key in range(first, end)], timeout=120)

    if stage == 1:
        client.create_collection("birds", 2, num_shards=2)
        insert("birds", 0, 10)
        client.flush("birds")
    elif stage == 2:
        insert("birds", 10, 30)
        client.flush("birds")
        insert("birds", 30, 60)
    elif stage == 3:
        client.create_collection("fish", 2)
        insert("fish", 0, 5)
        switch_to_woodpecker()
        insert("birds", 60, 100)
        insert("fish", 5, 12)
    else:
        insert("birds", 100, 150)


def switch_to_woodpecker() -> None:
    body = json.dumps({"target_wal_name": "woodpecker"}).encode()
    with urllib.request.urlopen("http://127.0.0.1:9091/management/wal/alter", body) as response:
        assert json.load(response) == {"msg": "OK"}


if __name__ == "__main__":
    main()
