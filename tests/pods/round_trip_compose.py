"""`init`, a lost store and `recover` in Compose, with what real projects have.

Runs within `cluster compose`. The project has a name of its own, an override file with Milvus's login, a profile, and
Bitnami's etcd, whose data directory only its start script knows. On the day of the loss, its containers are gone.
"""

import json
import os
import re

from compose import EYRIE, HOME, THREE_SERVICES, USER, is_milvus_healthy, run_as_user, session, write_project
from kube import CHECK, await_archived, passed, run, wait_until

BITNAMI = {"image": "bitnami/etcd:3.5", "volumes": ["./volumes/etcd:/bitnami/etcd"]}
SERVICES = {name: service | {"profiles": ["milvus"]} for name, service in (THREE_SERVICES | {"etcd": BITNAMI}).items()}
OVERRIDE = {"services": {"standalone": {"environment": {"common.security.authorizationEnabled": "true"}}}}
FILE = ["--compose", "docker-compose.yml"]
WITH_LOGIN = os.environ | {"MILVUS_PASSWORD": "Milvus"}

folder = write_project("round-trip", SERVICES)
as_user = run_as_user(folder)


def list_containers(*labels):
    filters = [f"--filter=label=com.docker.compose.{label}" for label in ["project=shop", *labels]]
    return run("docker", "ps", "--all", "--quiet", *filters, **as_user).split()


def protect():
    """Returns the digest of the archived rows."""
    (folder / "docker-compose.override.yml").write_text(json.dumps(OVERRIDE))
    run("chown", "-R", USER, folder)
    run("docker", "compose", "--project-name", "shop", "--profile", "milvus", "up", "--detach", **as_user)
    wait_until("Milvus is healthy", is_milvus_healthy)
    session("small", env=WITH_LOGIN)
    run(EYRIE, "backup", "init", *FILE, "--archive", HOME / "archive", says="Milvus is protected", **as_user)

    session("unflushed", env=WITH_LOGIN)
    digest = session("digest", env=WITH_LOGIN)
    [agent] = list_containers("service=eyrie-agent")
    await_archived(lambda: run("docker", "exec", agent, *CHECK, code=(0, 1), **as_user))

    # each runs itself beside the agent
    run(EYRIE, "backup", "acknowledge", "--risk", "shared-place,no-receiver", **as_user)
    run(EYRIE, "status", says="Milvus is protected", **as_user)
    run(EYRIE, "backup", "take", says="through the running backup", **as_user)
    run(EYRIE, "history", says="rows inserted", **as_user)
    run(EYRIE, "history", "--timeline", "9", code=2, **as_user)
    run(EYRIE, "backup", "heal", "--identity", "eyrie-backup.key", **as_user)
    run(EYRIE, "backup", "keygen", "new.key", **as_user)
    old, new = (re.search(r"age1\w+", (folder / name).read_text())[0] for name in ["eyrie-backup/eyrie.yaml", "new.key"])
    rotate = ["keys", "rotate", "--from", old, "--to", new, "--identity", "eyrie-backup.key"]
    run(EYRIE, "backup", *rotate, code=1, says="because the running backup encrypts", **as_user)
    run(EYRIE, "backup", "drill", "--identity", "new.key", **as_user)
    assert not list_containers("service=eyrie-command")
    return digest


archived = protect()
run("docker", "kill", *list_containers("service=standalone"), **as_user)
run(EYRIE, "status", code=2, says="Milvus does not respond", **as_user)
run("docker", "rm", "--force", *list_containers(), **as_user)
run("rm", "-r", folder / "volumes/etcd/data")

run(EYRIE, "recover", "--timeout", "8m", "--yes", says="Recovered: ", **as_user)
assert session("digest", env=WITH_LOGIN) == archived
session("digest", code=1)
assert list_containers("service=standalone")
passed("the rows are back in the same project, and Milvus still requires its login")
