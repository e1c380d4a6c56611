"""The main commands without flags, from outside the cluster. Milvus is a StatefulSet with local storage, so the agent
can only read Milvus's objects.

Runs within `cluster exec`.
"""

import os
import re
import shlex
import signal
import subprocess
import tempfile
from pathlib import Path

from kube import CHECK, HERE, await_archived, passed, run, wait_until

NAMESPACE = "commands"
EYRIE = Path(os.environ["PODS_STATE"], "programs/latest")
MILVUS = "statefulset/r-milvus-standalone"
SCREEN_LINES = 25


def kubectl(*arguments, **options):
    return run("kubectl", "--namespace", NAMESPACE, *arguments, **options)


def session(what):
    return run(HERE / "session", NAMESPACE, "r", what, "birds")


def eyrie(*words, code=0, typed=""):
    """Returns both output streams, which must fit on a screen."""
    ended = subprocess.run([EYRIE, *words], input=typed, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(f"$ eyrie {shlex.join(words)}\n{ended.stdout}", flush=True)
    assert ended.returncode == code and "command terminated" not in ended.stdout, ended.returncode
    assert words[0] in ("init", "recover") or len(ended.stdout.splitlines()) <= SCREEN_LINES
    return ended.stdout


def find_proposal(verb):
    """The words of the command that `history` proposes."""
    await_archived(lambda: kubectl("exec", "deployment/r-eyrie-agent", "--", *CHECK, code=(0, 1)))
    lines = [line.strip() for line in eyrie("history").splitlines()]
    return shlex.split(next(line for line in lines if line.startswith(f"eyrie {verb} ")))[1:]


def check_undo(digest):
    session("thin")
    undo = find_proposal("undo")
    assert "Continue? [y/N]" in eyrie(*undo, typed="no\n", code=2)
    assert "100 rows have their earlier values back" in eyrie(*undo, typed="yes\n")
    assert session("digest") == digest
    passed("undo asks, and restores the rows")


def check_heal():
    first = kubectl("exec", MILVUS, "--", "find", "/var/lib/milvus/data/insert_log", "-type", "f").split()[0]
    checksum = kubectl("exec", MILVUS, "--", "sha256sum", first)
    kubectl("exec", MILVUS, "--", "rm", first)
    eyrie("backup", "heal")
    assert kubectl("exec", MILVUS, "--", "sha256sum", first) == checksum
    assert kubectl("exec", "deployment/r-eyrie-agent", "--", "sha256sum", first) == checksum
    kubectl("exec", "deployment/r-eyrie-agent", "--", "touch", "/var/lib/milvus/x", code=1, says="Read-only")
    passed("heal writes to the volume that the agent can only read")


def check_restore(digest):
    session("drop")
    assert "Restored default.birds" in eyrie(*find_proposal("restore"))
    assert session("digest") == digest
    passed("a dropped collection is restored")


def check_interruption():
    following = subprocess.Popen([EYRIE, "history", "--follow"], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
    following.stdout.readline()
    following.send_signal(signal.SIGINT)
    # only the command in the pod ends with 0 at Ctrl-C
    assert following.wait(60) == 0
    wait_until("no command has left its pod", lambda: "eyrie-command" not in kubectl("get", "jobs,pods"), 60)
    passed("Ctrl-C reaches the command")


def check_recovery(digest):
    await_archived(lambda: kubectl("exec", "deployment/r-eyrie-agent", "--", *CHECK, code=(0, 1)))
    kubectl("delete", "pvc", "--wait=false", "data-r-etcd-0")
    kubectl("delete", "pod", "--grace-period=1", "r-etcd-0")
    wait_until("status reports the loss", lambda: subprocess.run([EYRIE, "status"], capture_output=True).returncode == 1)
    assert "eyrie recover" in eyrie("status", code=1)
    eyrie("recover", "--dry-run")
    assert "Recovered: " in eyrie("recover", "--timeout", "8m", "--yes")
    assert session("digest") == digest
    passed("a lost etcd is recovered")


def check_rotation():
    eyrie("backup", "keygen", "new.key")
    old, new = (re.search(r"age1\w+", Path(name).read_text())[0] for name in ["eyrie-backup.key", "new.key"])
    report = eyrie("backup", "keys", "rotate", "--from", old, "--to", new, "--identity", "eyrie-backup.key", code=1)
    assert "because the running backup encrypts" in report, report
    eyrie("backup", "drill", "--identity", "new.key")
    passed("a new key reads the archive")


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    settings = "statefulSet=true,storageType=local"
    run("helm", "install", "r", HERE / "milvus", "-n", NAMESPACE, "--create-namespace", "--wait", "--set", settings)
    rows = session("small")
    os.environ |= {"AWS_ENDPOINT_URL": "http://r-minio:9000", "AWS_ACCESS_KEY_ID": "minioadmin", "AWS_SECRET_ACCESS_KEY": "minioadmin"}
    eyrie("init", "--kubernetes", f"{NAMESPACE}/r", "--archive", "s3://backups/milvus")
    eyrie("backup", "acknowledge", "--risk", "shared-place,local-key,no-receiver")
    assert "Milvus is protected." in eyrie("status")
    check_undo(rows)
    check_heal()
    check_restore(rows)
    check_interruption()
    check_recovery(rows)
    check_rotation()
