"""A store, a bucket, a queue, a Milvus, and an agent with an encrypted archive."""

import json
import os
import re
import time
from pathlib import Path
from random import Random

from .host import Host, log, run

ADDRESS = "127.0.0.1:19530"
QUEUES = ["rocksmq", "woodpecker-local", "woodpecker", "kafka", "pulsar"]
STORES = {"etcd": "etcd", "eyrie": "eyrie serve"}
# Small segments get indexes too, and Milvus looks for work more often, so that minutes show what takes hours.
SETTINGS = [
    "LOG_LEVEL=warn",
    "INDEXCOORD_SEGMENT_MINSEGMENTNUMROWSTOENABLEINDEX=64",
    "INDEXNODE_SCHEDULER_BUILDPARALLEL=8",
    "QUERYCOORD_UPDATENEXTTARGETINTERVAL=2",
    "DATACOORD_IMPORT_CHECKINTERVALHIGH=1",
    "DATACOORD_IMPORT_SCHEDULEINTERVAL=1",
    "DATANODE_CHANNEL_CHANNELCHECKPOINTUPDATETICKINSECONDS=2",
]
# The longer half of the values of a TEXT field go to files of their own. A build without Vortex cannot write these.
TEXT_SETTING = "DATANODE_TEXT_INLINETHRESHOLD=" + os.environ.get("DATANODE_TEXT_INLINETHRESHOLD", "256")
EARLY_FLUSHES = "DATANODE_SEGMENT_SYNCPERIOD=5"
# Without this, the messages of a new Milvus have no outputs of functions for its first minute. Only Milvus can compute a MinHash.
STORED_OUTPUTS = "FUNCTION_ENABLEWRITEBEFOREMATERIALIZATION=true"
DRAWN_SETTINGS = [
    [EARLY_FLUSHES],
    ["DATACOORD_GC_INTERVAL=10", "DATACOORD_GC_DROPTOLERANCE=60", STORED_OUTPUTS],
]


class Deployment:
    """Ten seeds in a row have each queue with each store."""

    def __init__(self, host: Host, seed: int, queue: str | None) -> None:
        rng = Random(f"deployment {seed}")
        self.host = host
        self.facts = host.ask("describe")
        self.has_storage_version_3: bool = self.facts["has_storage_version_3"]
        self.queue = queue or self.choose_queue(seed)
        self.store = list(STORES)[seed % len(STORES)]
        # Milvus 3.0.0 cannot load storage version 3 from a folder.
        prefers_minio = rng.random() < 0.4 or self.has_storage_version_3
        self.has_minio = {"woodpecker": True, "woodpecker-local": False}.get(self.queue, prefers_minio)
        self.compacts_before_loss = os.environ.get("EYRIE_COMPACTIONS") == "1" or Random(f"compactions {seed}").random() < 0.5
        self.has_broker = self.queue.startswith(("kafka", "pulsar"))
        # Since 2.6, Milvus ends when a busy machine delays the renewal of a short session.
        self.session_ttl_secs = self.facts["session_ttl_secs"] * (2 if self.facts["has_woodpecker"] else 1)

        self.data_dir = str(Path("eyrie-store/data").absolute())
        self.objects = Path(f"minio/{self.facts['bucket']}/files" if self.has_minio else "milvus/objects").absolute()
        self.variables = SETTINGS + [setting for group in DRAWN_SETTINGS if rng.random() < 0.5 for setting in group]
        if self.has_storage_version_3:
            self.variables.append(TEXT_SETTING)

    @property
    def object_folders(self) -> list[Path]:
        """With local storage, Milvus 3.0.0 and 3.0.1 repeat the folder's path before some files."""
        return [self.objects, self.objects / self.objects.relative_to("/")]

    def choose_queue(self, seed: int) -> str:
        queue = QUEUES[(seed - 1) % len(QUEUES)]
        if queue.startswith("woodpecker") and not self.facts["has_woodpecker"]:
            return "rocksmq"
        # Since 3.0, a cluster refuses a local Woodpecker.
        if queue == "woodpecker-local" and (self.has_storage_version_3 or self.facts["is_cluster"]):
            return "woodpecker"
        return "woodpecker" if queue == "rocksmq" and self.facts["is_cluster"] else queue

    def start(self) -> None:
        """Starts what Milvus needs, and configures the backup."""
        log(f"queue={self.queue} store={self.store} storage={'minio' if self.has_minio else 'local'}")
        log(f"settings: {self.variables}")
        if self.has_minio:
            os.environ.update(self.host.ask("start_minio"))
        queue = self.start_queue()
        self.start_store()

        bucket = f"s3://{self.facts['bucket']}" if self.has_minio else self.objects
        milvus = f"milvus: {{address: '{ADDRESS}', bucket: '{bucket}', queue: {{{queue}}}}}"
        recipient = re.findall(r"age1\w+", run("eyrie backup keygen eyrie-backup.key; cat eyrie-backup.key"))[0]
        config = Path("eyrie.yaml")
        config.write_text(re.sub("(?m)^milvus: .*", milvus, config.read_text()) + f"recipients: [{recipient}]\n")

    def start_queue(self) -> str:
        """Returns the backup's setting for it."""
        if self.has_broker:
            broker = self.host.ask("start_broker", name=self.queue)
            self.variables += broker["variables"]
            return str(broker["setting"])
        if self.queue == "rocksmq":
            return f"type: rocksmq, path: {Path('milvus/rocksmq').absolute()}"

        self.variables.append("MQ_TYPE=woodpecker")
        return "type: woodpecker" if self.has_minio else f"type: woodpecker, path: {self.objects}/wp/files/wp"

    def start_store(self) -> None:
        self.host.ask("start_store", command=f"{STORES[self.store]} --data-dir {self.data_dir}")

    def replace_store(self, command: str) -> None:
        """Runs the command of a report. Eyrie adopts a directory that was written for etcd."""
        if self.store == "eyrie":
            command = re.sub("^etcd ", "eyrie serve --adopt-data ", command)
        self.host.ask("kill_store")
        self.host.ask("start_store", command=command)
        self.data_dir = re.findall(r"--data-dir (\S+)", command)[0]

    def restart_milvus(self, *, outlives_store: bool) -> None:
        """A Milvus that is to outlive its store gets sessions with which it goes on for half a minute."""
        log("Milvus starts")
        self.host.ask("kill_milvus")
        ttl_secs = 30 if outlives_store else self.session_ttl_secs
        self.host.ask("start_milvus", variables=[*self.variables, f"COMMON_SESSION_TTL={ttl_secs}"])

    def stop_milvus(self) -> None:
        """Returns when its sessions have ended."""
        self.host.ask("kill_milvus")
        time.sleep(self.session_ttl_secs + 2)

    def disturb_broker(self, rng: Random) -> None:
        if self.has_broker and not (rng.random() < 0.5 and self.host.ask("unload_topics")):
            log("the broker restarts")
            self.host.ask("restart_broker", node=rng.randrange(3))

    def upload(self, name: str, content: object) -> str:
        """Writes a JSON file for an import, and returns the path under which Milvus finds it."""
        file = Path(f"{name}.json").absolute()
        file.write_text(json.dumps(content))
        if not self.has_minio:
            return str(file)
        self.host.ask("upload", file=str(file), key=file.name)
        return file.name
