"""`eyrie recover --kubernetes` with a real Milvus in pods.

Runs within `cluster exec`: recover.py [etcd|eyrie [SCENE…]]. With scenes, the namespace is kept for the next run.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from datetime import datetime, timezone
from pathlib import Path

from kube import CHART, CHECK, HERE, await_archived, kill_milvus, passed, run, wait_until

STORE = sys.argv[1] if len(sys.argv) > 1 else "etcd"
NAMESPACE = f"recover-{STORE}"
TAG = os.environ.get("PODS_TAG", "latest")
EYRIE = Path(os.environ["PODS_STATE"], "programs", TAG)
KEY = Path(os.environ["PODS_STATE"], f"{NAMESPACE}.key")
RECOVER = [EYRIE, "backup", "recover", "--kubernetes", f"{NAMESPACE}/r", "--identity", KEY, "--timeout", "8m"]
MILVUS, AGENT = "deployment/r-milvus-standalone", "deployment/r-eyrie-agent"
MEMBERS = [f"{'r-etcd' if STORE == 'etcd' else 'store-eyrie'}-{number}" for number in range(3)]


def kubectl(*arguments, **options):
    return run("kubectl", "--namespace", NAMESPACE, *arguments, **options)


def session(what):
    return run(HERE / "session", NAMESPACE, "r", what, "birds")


def recover(*flags, **options):
    printed = run(*RECOVER, *flags, **options)
    print(printed, flush=True)
    return printed


def archived_digest():
    """The rows and search results, once the archive has them."""
    digest = session("digest")
    await_archived(lambda: kubectl("exec", AGENT, "--", *CHECK, code=(0, 1)))
    return digest


def check_recovered(printed, digest):
    assert "Recovered: " in printed and "the backup is running, and has archived revision" in printed, printed
    assert session("digest") == digest
    left = kubectl("get", "configmaps,secrets,jobs,pods", "-o", "json")
    assert "eyrie-recovery-of" not in left and KEY.read_text().split()[-1] not in left


def first_binlog(prefix, *text):
    address = kubectl("get", "service/r-minio", "-o", "jsonpath={.spec.clusterIP}")
    return run(Path(os.environ["PODS_PEERS"], "milvus/bin/python"), "-B", HERE / "first_binlog.py", f"{address}:9000", prefix, *text)


def agent_config():
    return json.loads(kubectl("get", "configmap/r-eyrie-agent", "-o", "json"))["data"]["eyrie.yaml"]


def set_agent_config(text):
    kubectl("patch", "configmap/r-eyrie-agent", "--patch", json.dumps({"data": {"eyrie.yaml": text}}))


def lose_store():
    kubectl("delete", "pvc", "--wait=false", *[f"data-{member}" for member in MEMBERS])
    kubectl("delete", "pods", "--grace-period=1", *MEMBERS)


def lose_bucket():
    kubectl("exec", "deployment/r-minio", "--", "rm", "-r", "/export/milvus-bucket")


def lose_queue():
    """Milvus is stopped afterwards."""
    volume = kubectl("get", "pvc/r-milvus", "-o", "jsonpath={.spec.volumeName}")
    kubectl("scale", MILVUS, "--replicas=0")
    kill_milvus(kubectl)
    for folder in Path(os.environ["PODS_STATE"], "volumes", volume.removeprefix("volume-")).iterdir():
        run("rm", "-r", folder)


def install():
    values = ["--set", "etcd.replicaCount=3"]
    if STORE == "eyrie":
        run("helm", "install", "store", CHART, "-n", NAMESPACE, "--create-namespace", "--wait", "--set", f"image.tag={TAG},store.resources=null")
        values = ["--set", "etcd.enabled=false", "--set", "externalEtcd.endpoints={store-eyrie-client:2379}"]
    run("helm", "install", "r", HERE / "milvus", "-n", NAMESPACE, "--create-namespace", "--wait", *values)
    session("small")

    KEY.unlink(missing_ok=True)
    recipient = run(EYRIE, "backup", "keygen", KEY).split()[0]
    flags = ["--archive", "s3://backups/milvus", "--image", f"eyrie:{TAG}", "--recipient", recipient]
    run(EYRIE, "backup", "init", "--kubernetes", f"{NAMESPACE}/r", *flags)
    session("unflushed")


def healthy():
    before = kubectl("get", "pods", "-l", "!job-name", "-o", "name")
    recover("--yes", says="Nothing is lost")
    assert kubectl("get", "pods", "-l", "!job-name", "-o", "name") == before

    config = agent_config()
    set_agent_config(config.replace("s3://milvus-bucket", "s3://former-bucket"))
    recover("--yes", code=2, says="does NOT back up the data of this Milvus")
    set_agent_config(config)


def store():
    digest = archived_digest()
    lose_store()
    first_binlog("file/insert_log/", "not the archive's")
    kubectl("rollout", "status", f"statefulset/{MEMBERS[0][:-2]}")
    run(*RECOVER[:5], "--yes", code=2, says="--identity")
    recover(code=2, says="pass --yes")
    printed = recover("--yes")
    check_recovered(printed, digest)
    kubectl("exec", MEMBERS[2], "--", "ls", re.search(f"{MEMBERS[2]}: (.*)", printed)[1])
    kept = re.search("objects that differed from the archive: s3://milvus-bucket/(.*)", printed)[1]
    assert "not the archive's" in first_binlog(kept)


def bucket():
    """On etcd with several workers; on Eyrie, `everything` has them."""
    session("thin")
    digest = archived_digest()
    recover("--yes", says="Nothing is lost")
    lose_bucket()
    printed = recover_with_workers() if STORE == "etcd" else recover("--yes")
    assert "Objects in Milvus's bucket are lost" in printed and "member" not in printed, printed
    check_recovered(printed, digest)
    session("refill")


def recover_with_workers():
    with tempfile.TemporaryFile("w+") as seen:
        watch = ["kubectl", "--namespace", NAMESPACE, "get", "--watch", "-o", "json"]
        watches = [subprocess.Popen([*watch, kind], stdout=seen) for kind in ["jobs", "pods"]]
        ended = subprocess.run([*RECOVER, "--yes", "--workers", "3"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        for one in watches:
            one.kill()
        seen.seek(0)
        objects = seen.read()
    print(ended.stdout, flush=True)

    shares = re.findall(r"worker \d: +copied (\d+) object", ended.stdout)
    assert ended.returncode == 0 and len(shares) == 3 and sum(map(int, shares)) > 0
    assert '"completionMode": "Indexed"' in objects and '"batch.kubernetes.io/job-completion-index": "2"' in objects
    assert "AGE-SECRET" not in objects + ended.stdout
    # The node's logs, those of the containers, and all that the API server has ever stored.
    run("grep", "-rl", KEY.read_text().split()[-1], "logs", "var-log", "etcd", cwd=os.environ["PODS_STATE"], code=1)
    return ended.stdout


def queue():
    session("unflushed")
    digest = archived_digest()
    lose_queue()
    wait_until("the sessions have expired", lambda: subprocess.run([*RECOVER, "--dry-run"], capture_output=True).returncode == 0)
    check_recovered(recover("--yes", says="the message queue is lost"), digest)


def rollback():
    earlier = archived_digest()
    moment = datetime.now(timezone.utc).isoformat()
    session("more")
    later = archived_digest()

    printed = recover("--yes", "--at", moment, says="and goes back to")
    check_recovered(printed, earlier)
    undo = re.search(r"To undo: `.* (--timeline \d+ --at latest)`", printed)[1]
    check_recovered(recover("--yes", *undo.split()), later)


def everything():
    """All but the archive is lost, and the command is killed once in each step."""
    digest = archived_digest()
    lose_queue()
    lose_bucket()
    kubectl("scale", f"statefulset/{MEMBERS[0][:-2]}", "--replicas=0")
    kubectl("delete", "pvc", *[f"data-{member}" for member in MEMBERS])

    killed_in, flags = 0, ["--yes", "-v", "--workers", "2" if STORE == "eyrie" else "1"]
    while True:
        command = subprocess.Popen([*RECOVER, *flags], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, start_new_session=True)
        lines = []
        for line in command.stderr:
            lines.append(line)
            step = re.match(r"step (\d+) of (\d+): (\w+)", line)
            if step and int(step[1]) > killed_in:
                break
        else:
            sys.exit(f"it has ended with {command.wait()}: {''.join(lines)}")
        # A worker needs some seconds to begin.
        time.sleep(3 if step[3] in ("copy", "restore", "check", "count") else 0.1)
        os.killpg(command.pid, signal.SIGKILL)
        command.wait()
        killed_in = int(step[1])
        print(f"killed in {step[0]}", flush=True)
        if step[1] == step[2]:
            break
    check_recovered(recover(*flags, says="This recovery is unfinished"), digest)


def chart_agent():
    """With the agent of Eyrie's chart, empty members found no store, and wait for the recovery."""
    digest = archived_digest()
    kubectl("delete", AGENT)
    values = {
        "enabled": True,
        "milvusRelease": "r",
        "config": agent_config(),
        "existingSecret": "r-eyrie-agent",
        "milvusVolume": {"claim": "r-milvus"},
        "resources": None,
    }
    run("helm", "upgrade", "store", CHART, "-n", NAMESPACE, "--reuse-values", "--wait", "-f", "-", input=json.dumps({"backup": values}))
    await_archived(lambda: kubectl("exec", "statefulset/store-eyrie-backup", "--", *CHECK, code=(0, 1)))

    lose_store()
    check_recovered(recover("--yes", says="there is data in 0 of 3"), digest)


ALL = [install, healthy, store, bucket, queue, rollback, everything, *([chart_agent] if STORE == "eyrie" else [])]
for scene in [globals()[name] for name in sys.argv[2:]] or ALL:
    scene()
    passed(f"{STORE}: {scene.__name__}")
if not sys.argv[2:]:
    kubectl("delete", "namespace", NAMESPACE, "--wait=false")
