"""Scales the chart's store 1 -> 3 -> 5 -> 3 and deletes volumes, under writes and with Helm and kubectl alone.

Runs within `cluster exec`. After each step, every member must be a voter and have every acknowledged write.
"""

import base64
import http.client
import json
import sys
import threading
import time

import kube

NAMESPACE, NAME = "membership", "eyrie"
STEP_LIMIT_SECS = 400
WRITE_PAUSE_SECS = 0.1
WRITES_MAX = 30_000


def run(program, *arguments):
    return kube.run(program, "--namespace", NAMESPACE, *arguments)


def get(kind, *arguments):
    return json.loads(run("kubectl", "get", kind, *arguments, "-o", "json"))


def call(address, path, request):
    connection = http.client.HTTPConnection(address, 2379, timeout=3)
    try:
        connection.request("POST", f"/v3/{path}", json.dumps(request))
        response = connection.getresponse()
        body = response.read()
    finally:
        connection.close()
    if response.status != 200:
        raise OSError(body)
    return json.loads(body)


def encode(text):
    return base64.b64encode(text.encode()).decode()


class Writer(threading.Thread):
    """Writes new keys through the Service, and notes which were acknowledged."""

    def __init__(self, address):
        super().__init__(daemon=True)
        self.address, self.acknowledged, self.longest_pause = address, [], 0

    def run(self):
        last = time.monotonic()
        for number in range(WRITES_MAX):
            key = encode(f"key/{number}")
            try:
                call(self.address, "kv/put", {"key": key, "value": key})
                self.acknowledged.append(key)
                self.longest_pause, last = max(self.longest_pause, time.monotonic() - last), time.monotonic()
            except (OSError, http.client.HTTPException):
                pass
            time.sleep(WRITE_PAUSE_SECS)


def find_pending(count):
    """What keeps the store from being `count` ready voters with the newest settings; None if nothing does."""
    store = get("statefulset", NAME)
    status = store["status"]
    if status.get("observedGeneration") != store["metadata"]["generation"]:
        return "the change was not seen"
    if [status.get(field) for field in ["replicas", "updatedReplicas", "readyReplicas"]] != [count] * 3:
        return status
    for pod in get("pods")["items"]:
        if "deletionTimestamp" in pod["metadata"] or "podIP" not in pod["status"]:
            return pod["metadata"]["name"]
        members = call(pod["status"]["podIP"], "cluster/member/list", {})["members"]
        voters = sorted(member.get("name", "") for member in members if not member.get("isLearner"))
        if len(members) != count or voters != [f"{NAME}-{number}" for number in range(count)]:
            return members
    return None


def verify(step, count, writer):
    start, pending = time.monotonic(), "nothing was checked"
    while pending:
        if time.monotonic() > start + STEP_LIMIT_SECS:
            sys.exit(f"{step}: not done after {STEP_LIMIT_SECS} s: {pending}\n{run('kubectl', 'get', 'pods')}")
        time.sleep(4)
        try:
            pending = find_pending(count)
        except (OSError, http.client.HTTPException) as error:
            pending = repr(error)

    before = len(writer.acknowledged)
    time.sleep(5)
    expected = set(writer.acknowledged)
    assert len(expected) > before, f"{step}: no write succeeds"
    for pod in get("pods")["items"]:
        pairs = call(pod["status"]["podIP"], "kv/range", {"key": encode("key/"), "range_end": encode("key0")})["kvs"]
        lost = expected - {pair["key"] for pair in pairs if pair["value"] == pair["key"]}
        assert not lost, f"{step}: {pod['metadata']['name']} lacks {len(lost)} acknowledged writes"
    took = time.monotonic() - start
    print(f"{step}: {took:.0f} s; {len(expected)} writes on each member; longest pause {writer.longest_pause:.1f} s", flush=True)
    writer.longest_pause = 0


def scale(count):
    values = ["--set", f"store.members={count}", "--set", "store.resources=null"]
    run("helm", "upgrade", "--install", "--create-namespace", NAME, kube.CHART, *values)


def delete_volume(number):
    claim = f"data-{NAME}-{number}"
    old = get("pvc", claim)["spec"]["volumeName"]
    run("kubectl", "delete", f"pvc/{claim}", f"pod/{NAME}-{number}", "--timeout=120s")
    return lambda: get("pvc", claim)["spec"]["volumeName"] != old


def main():
    scale(1)
    run("kubectl", "rollout", "status", f"statefulset/{NAME}", f"--timeout={STEP_LIMIT_SECS}s")
    writer = Writer(get("service", f"{NAME}-client")["spec"]["clusterIP"])
    writer.start()
    verify("1 member", 1, writer)

    # Growing for the second time meets the old volumes of the members that were removed.
    for before, count in [(1, 3), (3, 5), (5, 3), (3, 5), (5, 3)]:
        scale(count)
        verify(f"{before} -> {count}", count, writer)
    for number in [0, 2]:
        is_new = delete_volume(number)
        verify(f"volume {number} deleted", 3, writer)
        assert is_new(), "the member has its old volume"
    run("kubectl", "delete", "namespace", NAMESPACE, "--wait=false")


main()
