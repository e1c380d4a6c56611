"""`init`, a lost store and `recover` in pods, with what real installations have: see milvus/.

Runs within `cluster exec`.
"""

import os
import tempfile
from pathlib import Path

from kube import CHECK, HERE, await_archived, passed, run, wait_until

NAMESPACE = "round-trip"
EYRIE = Path(os.environ["PODS_STATE"], "programs/latest")
RELEASE = ["--kubernetes", f"{NAMESPACE}/r"]
WITH_LOGIN = os.environ | {"MILVUS_PASSWORD": "Milvus"}


def kubectl(*arguments, **options):
    return run("kubectl", "--namespace", NAMESPACE, *arguments, **options)


def session(what, env=WITH_LOGIN, **options):
    return run(HERE / "session", NAMESPACE, "r", what, "birds", env=env, **options)


def protect():
    """Returns the digest of the archived rows."""
    run("helm", "install", "r", HERE / "milvus", "-n", NAMESPACE, "--create-namespace", "--wait", "--set", "nameOverride=vectors,login=true")
    session("small")
    printed = run(EYRIE, "backup", "init", *RELEASE, "--archive", "s3://backups/milvus", "--workers", "2", says="Milvus is protected")
    assert "checked with a dry run" in printed and "the last few seconds" in printed, printed
    assert "the agent adds them to the backup" in printed, printed
    assert "2 of 2 shards are complete" in kubectl("logs", "deployment/r-eyrie-agent")

    session("unflushed")
    digest = session("digest")
    await_archived(lambda: kubectl("exec", "deployment/r-eyrie-agent", "--", *CHECK, code=(0, 1)))
    return digest


def lose_store():
    kubectl("delete", "pvc", "--wait=false", "data-r-etcd-0")
    kubectl("delete", "pod", "--grace-period=1", "r-etcd-0")
    wait_until("an empty store runs", lambda: "Running" in kubectl("get", "pods", "-l", "app.kubernetes.io/name=etcd"))


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    archived = protect()
    lose_store()
    run(EYRIE, "backup", "recover", *RELEASE, "--timeout", "8m", "--yes", says="Recovered: ")
    assert session("digest") == archived
    session("digest", env=os.environ, code=1)
    passed("the rows are back, and Milvus still requires its login")
