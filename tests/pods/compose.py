"""`eyrie init --compose` with the real Compose and real containers, all in the network `host`.

Runs within `cluster compose`.
"""

import json
import os
import subprocess
from pathlib import Path

from kube import HERE, passed, run, wait_until

HOME, USER = Path("/run/home"), 4242
EYRIE = "/run/programs/eyrie/latest"
PORTS = dict(rootCoord=22125, queryCoord=19531, queryNode=21123, dataCoord=13333, dataNode=21124, indexNode=21121)
# What the milvus.yaml of Milvus's image has, and the build on PyPI lacks.
DEFAULTS = {role: {"port": port} for role, port in PORTS.items()} | {
    "proxy": {"port": 19530, "internalPort": 19529},
    "rocksmq": {"path": "/var/lib/milvus/rdb_data"},
    "localStorage": {"path": "/var/lib/milvus/data"},
    "minio": {"rootPath": "files"},
    "common": {"storageType": "remote"},
    "log": {"level": "warn"},
}
MILVUS = {
    "image": "milvusdb/milvus:v2.3.5",
    "command": ["milvus", "run", "standalone"],
    "volumes": ["./volumes/milvus:/var/lib/milvus", "./milvus.yaml:/milvus/configs/milvus.yaml"],
}
THREE_SERVICES = {
    "etcd": {
        "image": "milvusdb/etcd:3.5.1",
        "command": "etcd -advertise-client-urls=http://127.0.0.1:2379 -listen-client-urls http://0.0.0.0:2379 --data-dir /etcd",
        "volumes": ["./volumes/etcd:/etcd"],
    },
    "minio": {
        "image": "minio/minio:test",
        "command": "server /minio_data",
        "environment": {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off"},
        "volumes": ["./volumes/minio:/minio_data"],
    },
    "standalone": MILVUS
    | {"environment": {"ETCD_ENDPOINTS": "127.0.0.1:2379", "MINIO_ADDRESS": "127.0.0.1:9000"}, "depends_on": ["etcd", "minio"]},
}
EMBEDDED = {"ETCD_USE_EMBED": "true", "ETCD_DATA_DIR": "/var/lib/milvus/etcd", "COMMON_STORAGETYPE": "local"}
ONE_SERVICE = {"standalone": MILVUS | {"environment": EMBEDDED | {"DEPLOY_MODE": "STANDALONE"}}}


def write_project(name, services):
    folder = HOME / name
    for service in ["etcd", "minio", "milvus"]:
        (folder / "volumes" / service).mkdir(parents=True)
    services = {name: service | {"network_mode": "host", "stop_grace_period": "1s"} for name, service in services.items()}
    (folder / "docker-compose.yml").write_text(json.dumps({"services": services}))
    (folder / "milvus.yaml").write_text(json.dumps(DEFAULTS))
    run("chown", "-R", USER, folder)
    return folder


def run_as_user(folder):
    """The options with which `run` starts a command as the owner of the containers."""
    variables = {"HOME": str(HOME), "DOCKER_HOST": os.environ["DOCKER_HOST"], "PATH": str(HOME / "bin")}
    return dict(user=USER, group=USER, extra_groups=[], cwd=folder, env=variables)


def session(what, **options):
    python = Path(os.environ["PODS_PEERS"], "milvus/bin/python")
    return run(python, "-B", "-W", "ignore", HERE / "../python/milvus_session.py", "127.0.0.1:19530", what, "birds", **options)


def is_milvus_healthy():
    return subprocess.run(["curl", "-sf", "-m", "5", "http://127.0.0.1:9091/healthz"], capture_output=True).returncode == 0


def test(name, services, archive, warning):
    folder = write_project(name, services)
    as_user = run_as_user(folder)
    compose = ["docker", "compose", "-f", "docker-compose.yml"]
    run(*compose, "up", "--detach", **as_user)
    wait_until("Milvus is healthy", is_milvus_healthy)
    session("small")

    init = [EYRIE, "backup", "init", "--compose", "docker-compose.yml", "--archive", archive]
    run(*init, "--print", says="eyrie-agent:", **as_user)
    assert not (folder / "eyrie-compose.yaml").exists()
    printed = run(*init, says="Milvus is protected", **as_user)
    assert warning in printed and "The drill succeeded" in printed, printed
    print(printed)

    compose += ["-f", "eyrie-compose.yaml"]

    def installed():
        files = [*folder.glob("eyrie*"), *folder.glob("eyrie-backup/**/*")]
        return run(*compose, "ps", "--quiet", "eyrie-agent", **as_user), {file: file.stat().st_mtime_ns for file in files}

    before = installed()
    run(*init, says="the last test restore succeeded", **as_user)
    assert installed() == before, "the second run has changed something"

    session("unflushed")
    history = "backup history -v --config /etc/eyrie/eyrie.yaml --identity /etc/eyrie/secrets/identity".split()
    wait_until("the rows are archived", lambda: "20 rows inserted" in run(*compose, "exec", "-T", "eyrie-agent", "eyrie", *history, **as_user))

    service = folder / "eyrie-compose.yaml"
    service.write_text(service.read_text().replace("    restart:", "    cpu_shares: 0\n    restart:"))
    run(*init, "--replace", says="Milvus is protected", **as_user)
    assert "cpu_shares" in service.read_text(), "--replace has dropped an edit"
    assert installed()[0] != before[0], "--replace has left the container"
    run(*compose, "down", **as_user)
    passed(name)


if __name__ == "__main__":
    test("three-services", THREE_SERVICES, "s3://backups/milvus", "on the same host")
    test("embedded", ONE_SERVICE, HOME / "archive", "on the same disk")
