"""What the tests in pods and containers share."""

import json
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHART = str(HERE.parents[1] / "deploy/helm/eyrie")
COMMAND_LIMIT_SECS = 1200
CHECK = ["eyrie", "backup", "check", "--config", "/etc/eyrie/eyrie.yaml", "-w", "json"]


def run(*command, code=0, says="", **options):
    """Returns standard output. The command must end with `code` (or one of a tuple), and print `says` on either stream."""
    ended = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=COMMAND_LIMIT_SECS, **options)
    printed = ended.stdout + ended.stderr
    codes = code if isinstance(code, tuple) else (code,)
    if ended.returncode not in codes or says not in printed:
        sys.exit(f"{command}: expected the exit code {code} and {says!r}, got {ended.returncode}:\n{printed}")
    return ended.stdout


def wait_until(what, condition, limit_secs=300):
    end = time.monotonic() + limit_secs
    while not condition():
        if time.monotonic() > end:
            sys.exit(f"not within {limit_secs} s: {what}")
        time.sleep(2)


def kill_milvus(kubectl):
    """Ends the pods of a Milvus that was scaled to zero. The kubelet ignores a shorter grace period for a pod that is ending."""
    for pod in kubectl("get", "pods", "-l", "component=standalone", "-o", "name").split():
        kubectl("exec", pod, "--", "sh", "-c", "kill -ABRT 1", code=(0, 1, 137))
    wait_until("Milvus has ended", lambda: not kubectl("get", "pods", "-l", "component=standalone", "-o", "name"))


def await_archived(check):
    """Waits until the archive has all that was written so far. `check` returns the output of CHECK."""
    now = time.time()

    def is_archived():
        asked_at = time.time()
        status = json.loads(check())
        ages = [status.get("rows_rpo_ms"), status.get("metadata_rpo_ms")]
        return None not in ages and asked_at - max(ages) / 1000 > now + 1

    wait_until("the archive is current", is_archived)


def passed(what):
    print(f"ok: {what}", flush=True)
