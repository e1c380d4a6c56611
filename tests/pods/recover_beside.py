"""`eyrie recover` into a new namespace: beside a Milvus that goes on working, and after that one is deleted.

Runs within `cluster exec`: recover_beside.py [SCENE…]. With scenes, the namespaces are kept for the next run.
"""

import os
import subprocess
import sys
from pathlib import Path

from kube import CHECK, HERE, await_archived, passed, run

OLD, NEW, VAULT = "beside-old", "beside-new", "beside-vault"
EYRIE = Path(os.environ["PODS_STATE"], "programs/latest")
KEY = Path(os.environ["PODS_STATE"], "beside.key")
AGENT = "deployment/r-eyrie-agent"
BESIDE = ["--beside", f"{OLD}/r"]
IN_VAULT = {"AWS_ENDPOINT_URL": f"http://r-minio.{VAULT}:9000", "AWS_ACCESS_KEY_ID": "minioadmin", "AWS_SECRET_ACCESS_KEY": "minioadmin"}


def kubectl(namespace, *arguments, **options):
    return run("kubectl", "--namespace", namespace, *arguments, **options)


def session(namespace, what):
    return run(HERE / "session", namespace, "r", what, "birds")


def install_milvus(namespace, *values):
    run("helm", "upgrade", "--install", "r", HERE / "milvus", "-n", namespace, "--create-namespace", "--wait", *values)


def delete_namespace(namespace):
    """Milvus's pod would stay for its grace period of a month, and the namespace with it."""
    kubectl(namespace, "delete", "deployments,statefulsets", "--all", "--cascade=orphan")
    kubectl(namespace, "delete", "replicasets", "--all", "--cascade=orphan")
    kubectl(namespace, "delete", "pods", "--all", "--grace-period=1")
    run("kubectl", "delete", "namespace", namespace)


def init(namespace, *flags, archive="s3://backups/milvus", **options):
    own = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    command = [EYRIE, "backup", "init", "--kubernetes", f"{namespace}/r", "--archive", archive, "--identity", KEY, *flags]
    return run(*command, env=own | IN_VAULT, **options)


def recover(namespace, *flags):
    return [EYRIE, "backup", "recover", "--kubernetes", f"{namespace}/r", "--identity", KEY, "--timeout", "8m", "--yes", *flags]


def archived_digest(namespace):
    digest = session(namespace, "digest")
    await_archived(lambda: kubectl(namespace, "exec", AGENT, "--", *CHECK, code=(0, 1)))
    return digest


def processes(namespace):
    """Changes when a pod is replaced, or a container starts again."""
    return kubectl(namespace, "get", "pods", "-o", "jsonpath={.items[*].status.containerStatuses[*].containerID}")


def install():
    run("kubectl", "create", "namespace", VAULT)
    kubectl(VAULT, "apply", "-f", "-", input=run("helm", "template", "r", HERE / "milvus", "--show-only", "templates/minio.yaml"))
    install_milvus(OLD)
    session(OLD, "small")
    init(OLD, says="Milvus is protected")
    session(OLD, "unflushed")


def refusals():
    """The new release is on the old one's MinIO, and at last has a root path of its own."""
    before = processes(OLD)
    on_old_minio = ["--set", f"minio.address=r-minio.{OLD}.svc.cluster.local"]
    install_milvus(NEW, *on_old_minio)
    init(NEW, code=1, says="eyrie recover")
    for flags in [[], BESIDE]:
        run(*recover(NEW, *flags), code=2, says="both use the bucket milvus-bucket")

    install_milvus(NEW, *on_old_minio, "--set", "minio.rootPath=copy")
    kubectl(NEW, "delete", "pods", "--grace-period=1", "-l", "component=standalone")
    # The agent's settings, which the workers use, still have the old root path.
    run(*recover(NEW, *BESIDE), code=2, says="the agent's `milvus.root-path` is file, but Milvus uses copy")
    init(NEW, "--replace", code=1, says="eyrie recover")
    run(*recover(NEW), code=2, says=f"--beside {OLD}/r")

    # An agent that Kubernetes does not show, as in another cluster.
    kubectl(OLD, "label", AGENT, "eyrie.io/backup-of-")
    run(*recover(NEW), code=2, says="is writing to this archive")
    kubectl(OLD, "label", AGENT, "eyrie.io/backup-of=r")
    assert processes(OLD) == before


def copy():
    """The old Milvus gets more rows while the copy is restored."""
    before, earlier = processes(OLD), archived_digest(OLD)
    command = subprocess.Popen(recover(NEW, *BESIDE, "--workers", "2"), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    printed = ""
    for line in command.stdout:
        printed += line
        print(line, end="", flush=True)
        if line.startswith("stopping the services"):
            later = session(OLD, "more")
    assert command.wait() == 0 and "Recovered: " in printed and "has NO BACKUP" in printed
    assert session(NEW, "digest") == earlier != later
    assert kubectl(NEW, "get", AGENT, "-o", "jsonpath={.spec.replicas}") == "0"

    session(NEW, "unflushed")
    init(NEW, code=2, says="another backup")
    init(NEW, "--replace", archive="s3://backups/copy", says="Milvus is protected")
    run(*recover(NEW), says="Nothing is lost")
    delete_namespace(NEW)
    assert archived_digest(OLD) == later and processes(OLD) == before
    run(*recover(OLD), says="Nothing is lost")


def lost_namespace():
    digest = archived_digest(OLD)
    delete_namespace(OLD)
    install_milvus(OLD)
    run(*recover(OLD), code=2, says="eyrie init")
    init(OLD, code=1, says="eyrie recover")

    printed = run(*recover(OLD), says="the backup is running, and has archived revision")
    print(printed, flush=True)
    assert "Recovered: " in printed and session(OLD, "digest") == digest


ALL = [install, refusals, copy, lost_namespace]
for scene in [globals()[name] for name in sys.argv[1:]] or ALL:
    scene()
    passed(scene.__name__)
if not sys.argv[1:]:
    run("kubectl", "delete", "namespace", OLD, VAULT, "--wait=false")
