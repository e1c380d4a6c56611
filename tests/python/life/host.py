"""The machine of a seed: its shell, its clock, and the test that starts and kills its programs."""

import json
import socket
import subprocess
import time
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")

TIMEOUT_SECS = 180
STARTED = time.monotonic()


class Host:
    """The connection to `tests/milvus/heavy/life.rs`, whose `Request` lists what it does."""

    def __init__(self) -> None:
        connection = socket.socket(socket.AF_UNIX)
        connection.connect("host.socket")
        self.stream = connection.makefile("rw")

    def ask(self, request: str, **arguments: object) -> Any:
        print(json.dumps({"request": request, **arguments}), file=self.stream, flush=True)
        return json.loads(self.stream.readline())


def log(text: str) -> None:
    print(f"{time.strftime('%T')} {time.monotonic() - STARTED:4.0f} s  {text}")


def now_ms() -> int:
    return int(time.time() * 1000)


def try_run(command: str) -> tuple[bool, str]:
    """Returns whether a command has succeeded, and its standard output and error."""
    result = subprocess.run(["sh", "-ec", command], capture_output=True, text=True, timeout=2 * TIMEOUT_SECS)
    return result.returncode == 0, result.stdout + result.stderr


def run(command: str) -> str:
    is_done, output = try_run(command)
    assert is_done, f"this failed: {command}\n{output}"
    return output


def run_json(command: str) -> Any:
    """The first value that a command prints, whatever its exit code."""
    _, output = try_run(command)
    assert output.startswith("{"), f"this printed no JSON: {command}\n{output}"
    return json.JSONDecoder().raw_decode(output)[0]


def retry(action: Callable[[], T], patience_secs: float = TIMEOUT_SECS) -> T:
    """Repeats an action until it raises nothing."""
    end = time.monotonic() + patience_secs
    pause_secs = 1.0
    while True:
        try:
            return action()
        except Exception:
            if time.monotonic() > end:
                raise
        time.sleep(pause_secs)
        pause_secs = min(1.2 * pause_secs, 4)
