"""`eyrie init --kubernetes` with a real Milvus in pods, and the chart's agent on Milvus's volume.

Runs within `cluster exec`.
"""

import json
import os
import subprocess
import tempfile
from pathlib import Path

from kube import CHART, HERE, passed, run, wait_until

EYRIE = Path(os.environ["PODS_STATE"], "programs/latest")
AGENT, MILVUS = "deployment/r-eyrie-agent", "deployment/r-milvus-standalone"
CONFIG = ["--config", "/etc/eyrie/eyrie.yaml"]
FIRST, SECOND = "init-first", "init-second"
ON_FIRST_MINIO = {
    "AWS_ENDPOINT_URL": f"http://r-minio.{FIRST}:9000",
    "AWS_ACCESS_KEY_ID": "minioadmin",
    "AWS_SECRET_ACCESS_KEY": "minioadmin",
}


def kubectl(*arguments, namespace=FIRST, **options):
    return run("kubectl", "--namespace", namespace, *arguments, **options)


def init(*flags, namespace=FIRST, archive="s3://backups/milvus", variables=None, **options):
    own = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    command = [EYRIE, "backup", "init", "--kubernetes", f"{namespace}/r", "--archive", archive, *flags]
    return run(*command, env=own | (variables or {}), **options)


def install_milvus(namespace, *values):
    run("helm", "install", "r", HERE / "milvus", "--namespace", namespace, "--create-namespace", "--wait", *values)


def installed():
    """Changes with the agent's objects, and when its pod is replaced."""
    objects = json.loads(kubectl("get", "secret,configmap,pvc,deployment,pod", "-l", "eyrie.io/backup-of", "-o", "json"))
    return [(one["metadata"]["uid"], one.get("data"), one.get("spec")) for one in objects["items"]]


def owners():
    return kubectl("exec", MILVUS, "--", "stat", "-c", "%u:%g %a", "/var/lib/milvus", "/var/lib/milvus/rdb_data/CURRENT")


def test_refusals_leave_nothing():
    init("--image", "NOT A NAME", code=2, says="--image")
    init(variables=ON_FIRST_MINIO | {"AWS_SECRET_ACCESS_KEY": "not the key"}, code=2, says="the archive cannot be read")
    init(archive="s3://milvus-bucket/file/backups", code=2, says="overlaps")
    assert not installed() and not os.listdir() and "check" not in kubectl("get", "pods")

    kubectl("label", "namespace", FIRST, "pod-security.kubernetes.io/warn=restricted")
    kubectl("apply", "--dry-run=server", "--warnings-as-errors", "-f", "-", input=init("--print"))
    assert not installed()
    passed("refusals and --print install nothing")


def test_first_and_second_run():
    before = owners()
    printed = init(says="Milvus is protected")
    assert "on the same host" in printed and "The drill succeeded" in printed and "AGE-SECRET" not in printed, printed
    assert owners() == before, "the agent's pod has changed Milvus's volume"

    before = installed()
    assert "not started: the agent is already running" in init("--workers", "2", says="the last test restore succeeded")
    init(archive="s3://backups/other", code=2, says="another archive")
    assert installed() == before, "a later run has changed something"

    run(HERE / "session", FIRST, "r", "unflushed", "birds")
    history = ["eyrie", "backup", "history", "-v", *CONFIG, "--identity", "/etc/eyrie-secrets/identity"]
    wait_until("the rows are archived", lambda: "20 rows inserted" in kubectl("exec", AGENT, "--", *history))
    passed("one command protects Milvus, with its unflushed rows; a second run changes nothing")


def test_edits_and_keys():
    config = json.loads(kubectl("get", "configmap/r-eyrie-agent", "-o", "json"))
    config["data"]["eyrie.yaml"] += "tail: {segment-age-ms: 900}\n"
    kubectl("replace", "-f", "-", input=json.dumps(config))
    before, key = installed(), kubectl("get", "secret/r-eyrie-agent", "-o", "jsonpath={.data.identity}")
    init(says="Milvus is protected")
    assert installed() == before

    with tempfile.TemporaryDirectory() as elsewhere:
        printed = init("--replace", "--no-queue", cwd=elsewhere, says="Milvus is protected")
        assert "the message queue is not archived" in printed and "eyrie-backup.key" not in os.listdir(elsewhere), printed
    assert kubectl("get", "secret/r-eyrie-agent", "-o", "jsonpath={.data.identity}") == key
    assert "segment-age-ms" in kubectl("get", "configmap/r-eyrie-agent", "-o", "json")
    passed("edits and the private key stay, also with --replace")


def test_lost_archive_is_reported():
    kubectl("exec", "deployment/r-minio", "--", "mv", "/export/backups/milvus", "/export/backups/away")
    # The checks notice it if the agent has written again, and otherwise the agent does.
    assert "Milvus is protected" not in init(code=(1, 2))
    passed("a lost archive is not called protected")


def test_second_milvus_on_eyrie():
    install_milvus(SECOND, "--set", "etcd.image=eyrie:latest")
    init(namespace=SECOND, variables=ON_FIRST_MINIO, code=1, says="eyrie recover")
    assert kubectl("get", AGENT, "-o", "jsonpath={.spec.replicas}", namespace=SECOND) == "0"

    run(HERE / "session", SECOND, "r", "small", "birds")
    init(namespace=SECOND, variables=ON_FIRST_MINIO, code=2, says="another backup")
    printed = init("--replace", namespace=SECOND, archive="s3://backups/second", variables=ON_FIRST_MINIO, says="Milvus is protected")
    assert "same host" not in printed, printed
    kubectl("delete", "namespace", SECOND, "--wait=false")
    passed("another Milvus, on Eyrie, never writes to the first one's archive")


def test_printed_manifests():
    kubectl("delete", "deployment,configmap,secret,pvc", "r-eyrie-agent")
    kubectl("apply", "-f", "-", input=init("--print", archive="s3://printed/milvus"))
    wait_until("the agent has missed its bucket", lambda: "bucket" in log_of_agent().lower())
    before = kubectl("get", AGENT, "-o", "jsonpath={.metadata.generation}")
    init(archive="s3://printed/milvus", says="Milvus is protected")
    assert kubectl("get", AGENT, "-o", "jsonpath={.metadata.generation}") == before
    kubectl("scale", AGENT, "--replicas=0")
    passed("printed manifests work once init has created the bucket")


def log_of_agent():
    return subprocess.run(["kubectl", "--namespace", FIRST, "logs", AGENT], capture_output=True, text=True).stdout


def test_chart_archives_the_queue():
    defaults = run("helm", "show", "values", CHART)
    for example, real in [
        ('{{ include "eyrie.clientUrl" . }}', "http://r-etcd:2379"),
        ("http://minio:9000", "http://r-minio:9000"),
        ("s3://backups/milvus", "s3://backups/chart"),
        ("region: eu-central-1", "endpoint: http://r-minio:9000"),
        ("# recipients: [age1...]", "allow-unencrypted: true"),
    ]:
        assert example in defaults, example
        defaults = defaults.replace(example, real)
    keys = [f"backup.secrets.{whose}-{which}-key=minioadmin" for whose in ["milvus", "archive"] for which in ["access", "secret"]]
    values = ",".join(["store.enabled=false", "backup.enabled=true", "backup.milvusVolume.claim=r-milvus", *keys])

    before = owners()
    run("helm", "install", "eyrie", CHART, "--namespace", FIRST, "--wait", "--values", "-", "--set", values, input=defaults)
    history = ["exec", "eyrie-backup-0", "--", "eyrie", "backup", "history", "-v", *CONFIG]
    run(HERE / "session", FIRST, "r", "unflushed", "birds")
    wait_until("the rows are archived", lambda: "20 rows inserted" in kubectl(*history))
    assert owners() == before, "the agent's pod has changed Milvus's volume"
    passed("the chart's agent archives the queue from Milvus's volume")


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    install_milvus(FIRST, "--set", "etcd.replicaCount=3")
    run(HERE / "session", FIRST, "r", "small", "birds")
    test_refusals_leave_nothing()
    test_first_and_second_run()
    test_second_milvus_on_eyrie()
    test_edits_and_keys()
    test_lost_archive_is_reported()
    test_printed_manifests()
    test_chart_archives_the_queue()
    kubectl("delete", "namespace", FIRST, "--wait=false")
