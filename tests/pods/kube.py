"""What the tests in pods and containers share."""

import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHART = str(HERE.parents[1] / "deploy/helm/eyrie")
COMMAND_LIMIT_SECS = 600


def run(*command, code=0, says="", **options):
    """Returns standard output. The command must end with `code` (or one of a tuple), and print `says` on either stream."""
    ended = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=COMMAND_LIMIT_SECS, **options)
    printed = ended.stdout + ended.stderr
    codes = code if isinstance(code, tuple) else (code,)
    if ended.returncode not in codes or says not in printed:
        sys.exit(f"{command}: expected the exit code {code} and {says!r}, got {ended.returncode}:\n{printed}")
    return ended.stdout


def wait_until(what, condition, limit_secs=120):
    end = time.monotonic() + limit_secs
    while not condition():
        if time.monotonic() > end:
            sys.exit(f"not within {limit_secs} s: {what}")
        time.sleep(2)


def passed(what):
    print(f"ok: {what}", flush=True)
