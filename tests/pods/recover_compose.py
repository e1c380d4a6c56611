"""`eyrie recover --compose` with the real Compose and real containers, all in the network `host`.

Runs within `cluster compose`: recover_compose.py [three-services|embedded]
"""

import json
import os
import re
import signal
import subprocess
import sys
import time

from compose import EYRIE, HOME, ONE_SERVICE, THREE_SERVICES, is_milvus_healthy, run_as_user, session, write_project
from kube import CHECK, await_archived, passed, run, wait_until

COMPOSE = ["docker", "compose", "-f", "docker-compose.yml", "-f", "eyrie-compose.yaml"]
RECOVER = [EYRIE, "backup", "recover", "--compose", "docker-compose.yml", "--identity", "eyrie-backup.key", "--timeout", "8m", "--yes"]


class Project:
    """A Milvus with flushed and unflushed rows, all of which are archived."""

    def __init__(self, name, services):
        self.folder = write_project(name, services)
        self.as_user = run_as_user(self.folder)
        self.run(*COMPOSE[:4], "up", "--detach")
        wait_until("Milvus is healthy", is_milvus_healthy)
        session("small")
        self.run(EYRIE, "backup", "init", "--compose", "docker-compose.yml", "--archive", HOME / f"{name}-archive")
        session("unflushed")
        self.digest = session("digest")
        await_archived(lambda: self.run(*COMPOSE, "exec", "-T", "eyrie-agent", *CHECK, code=(0, 1)))

    def run(self, *command, **options):
        return run(*command, **self.as_user, **options)

    def empty(self, volume):
        for entry in (self.folder / "volumes" / volume).iterdir():
            run("rm", "-r", entry)

    def kill_recover_in(self, words):
        command = subprocess.Popen([*RECOVER, "-v"], stderr=subprocess.PIPE, text=True, start_new_session=True, **self.as_user)
        for line in command.stderr:
            print(line, end="", flush=True)
            if re.match(rf"step .*: {words}", line):
                time.sleep(2)
                os.killpg(command.pid, signal.SIGKILL)
        assert command.wait() == -signal.SIGKILL

    def check_journal_is_refused(self, field, value, says):
        journal = self.folder / "eyrie-recovery.json"
        original = journal.read_text()
        journal.write_text(json.dumps(json.loads(original) | {field: value}))
        self.run(*RECOVER, code=2, says=says)
        journal.write_text(original)

    def recover(self, says):
        """Without --identity: the agent has the key."""
        printed = self.run(*RECOVER[:5], *RECOVER[7:], says=says)
        print(printed, flush=True)
        assert "Recovered: " in printed and session("digest") == self.digest
        assert not list(self.folder.glob("*eyrie-recover*"))
        return printed


def test_three_services():
    project = Project("three-services", THREE_SERVICES)
    project.run(*RECOVER, "--workers", "2", code=2, says="only one machine")
    moved = project.folder / "moved.yml"
    moved.write_text((project.folder / "docker-compose.yml").read_text().replace("./volumes/etcd", "./elsewhere/etcd"))
    project.run(*RECOVER[:4], moved.name, *RECOVER[5:], code=2, says="but the Compose files specify")

    project.run(*COMPOSE, "down")
    project.run(*RECOVER[:-1], "--dry-run", code=2, says="a dry run starts nothing")
    assert not re.search("(?m)^[0-9a-f]{12,}$", project.run(*COMPOSE, "ps", "--quiet", "minio"))
    project.run(*RECOVER, code=2, says="starting the stopped services that Milvus depends on: minio")
    project.run(*RECOVER, code=2, says="so you may need no restore")
    # a running MinIO does not survive the loss of its files
    project.run(*COMPOSE, "down")

    for volume in ["etcd", "minio", "milvus"]:
        project.empty(volume)
    project.kill_recover_in("restore the member")
    project.check_journal_is_refused("site", "another", says="a recovery of another is unfinished")
    project.check_journal_is_refused("continued_secs", 1, says="its plan is old")
    project.recover(says="This recovery is unfinished")
    project.run(*COMPOSE, "down")


def test_embedded():
    project = Project("embedded", ONE_SERVICE)
    objects = project.folder / "volumes/milvus/data"
    damaged = next(file for file in objects.glob("insert_log/**/*") if file.is_file())
    damaged.write_text("not the archive's")
    run("rm", "-r", objects / "stats_log", objects / "index_files")
    printed = project.recover(says="Objects in Milvus's bucket are lost")
    kept = re.search("objects that differed from the archive: .*/(eyrie-replaced/.*)", printed)[1]
    assert (objects / kept / damaged.relative_to(objects)).read_text() == "not the archive's"

    # The container starts again on an empty volume.
    project.run(*COMPOSE, "stop")
    project.empty("milvus")
    project.run(*COMPOSE, "start")
    wait_until("Milvus is healthy", is_milvus_healthy)
    project.recover(says="etcd has no collections")
    project.run(*COMPOSE, "down")


TESTS = {"three-services": test_three_services, "embedded": test_embedded}
for test in sys.argv[1:] or TESTS:
    TESTS[test]()
    passed(test)
