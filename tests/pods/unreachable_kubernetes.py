"""The table of unreachable.py in pods. Runs within `cluster exec`."""

import contextlib
import json
import os
import tempfile
from pathlib import Path

from kube import CHECK, HERE, await_archived, kill_milvus, run, wait_until
from unreachable import check_table

NAMESPACE = "unreachable"
EYRIE = Path(os.environ["PODS_STATE"], "programs/latest")
RELEASE = ["--kubernetes", f"{NAMESPACE}/r"]
WORKLOADS = {"milvus": "deployment/r-milvus-standalone", "agent": "deployment/r-eyrie-agent", "store": "statefulset/r-etcd"}


def kubectl(*arguments, **options):
    return run("kubectl", "--namespace", NAMESPACE, *arguments, **options)


def session(what):
    return run(HERE / "session", NAMESPACE, "r", what, "birds")


def locate(claim):
    volume = kubectl("get", f"pvc/{claim}", "-o", "jsonpath={.spec.volumeName}")
    return Path(os.environ["PODS_STATE"], "volumes", volume.removeprefix("volume-"))


class Release:
    # The node, as its pods reach it.
    host = "10.200.0.1"

    def __init__(self):
        run("helm", "install", "r", HERE / "milvus", "-n", NAMESPACE, "--create-namespace", "--wait")
        session("small")
        run(EYRIE, "backup", "init", *RELEASE, "--archive", "s3://backups/milvus")
        session("unflushed")
        self.digest = self.read_digest()
        await_archived(lambda: kubectl("exec", WORKLOADS["agent"], "--", *CHECK, code=(0, 1)))

        self.store_address = kubectl("get", "pod/r-etcd-0", "-o", "jsonpath={.status.podIP}") + ":2379"
        self.folders = {
            "milvus": locate("r-milvus"),
            "store": locate("data-r-etcd-0"),
            "bucket": locate("r-minio") / "milvus-bucket",
            "archive": locate("r-minio") / "backups",
        }

    def recover(self, **expected):
        run(EYRIE, "backup", "recover", *RELEASE, "--timeout", "8m", "--yes", **expected)

    def read_digest(self):
        return session("digest")

    def stop(self, part):
        kubectl("scale", WORKLOADS[part], "--replicas=0")
        if part == "milvus":
            kill_milvus(kubectl)
        name = WORKLOADS[part].split("/")[1]
        wait_until(f"{name} has ended", lambda: f"pod/{name}-" not in kubectl("get", "pods", "-l", "!job-name", "-o", "name"))

    def describe(self):
        """Scaling raises the generation of a workload, and a journal would be a ConfigMap."""
        columns = "custom-columns=NAME:.metadata.name,UID:.metadata.uid,GENERATION:.metadata.generation"
        return kubectl("get", "deployments,statefulsets,pvc,configmaps", "-o", columns)

    def read_config(self):
        return json.loads(kubectl("get", "configmap/r-eyrie-agent", "-o", "json"))["data"]["eyrie.yaml"]

    def write_config(self, text):
        kubectl("patch", "configmap/r-eyrie-agent", "--patch", json.dumps({"data": {"eyrie.yaml": text}}))

    @contextlib.contextmanager
    def set_variables(self, variables):
        kubectl("set", "env", WORKLOADS["milvus"], *[f"{name}={value}" for name, value in variables.items()])
        kubectl("rollout", "status", WORKLOADS["milvus"])
        yield
        kubectl("set", "env", WORKLOADS["milvus"], *[f"{name}-" for name in variables])
        kubectl("rollout", "status", WORKLOADS["milvus"])


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    check_table(Release())
