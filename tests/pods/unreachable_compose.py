"""The table of unreachable.py in Compose. Runs within `cluster compose`."""

import contextlib
import json

from compose import EYRIE, THREE_SERVICES, is_milvus_healthy, run_as_user, session, write_project
from kube import CHECK, await_archived, run, wait_until
from unreachable import check_table

COMPOSE = ["docker", "compose", "-f", "docker-compose.yml", "-f", "eyrie-compose.yaml"]
FILE = ["--compose", "docker-compose.yml"]
SERVICES = {"milvus": "standalone", "agent": "eyrie-agent", "store": "etcd"}
FOLDERS = {"milvus": "milvus", "store": "etcd", "bucket": "minio/a-bucket", "archive": "minio/backups"}


class Project:
    host, store_address = "127.0.0.1", "127.0.0.1:2379"

    def __init__(self):
        self.folder = write_project("unreachable", THREE_SERVICES)
        self.folders = {part: self.folder / "volumes" / path for part, path in FOLDERS.items()}
        self.run(*COMPOSE[:4], "up", "--detach")
        wait_until("Milvus is healthy", is_milvus_healthy)
        session("small")

        self.run(EYRIE, "backup", "init", *FILE, "--archive", "s3://backups/milvus")
        session("unflushed")
        self.digest = self.read_digest()
        await_archived(lambda: self.run(*COMPOSE, "exec", "-T", "eyrie-agent", *CHECK, code=(0, 1)))

    def run(self, *command, **options):
        return run(*command, **run_as_user(self.folder), **options)

    def recover(self, **expected):
        self.run(EYRIE, "backup", "recover", *FILE, "--timeout", "8m", "--yes", **expected)

    def read_digest(self):
        return session("digest")

    def stop(self, part):
        self.run(*COMPOSE, "rm", "--stop", "--force", SERVICES[part])

    def describe(self):
        """The running services, and the project's files, among which a journal would be."""
        running = self.run(*COMPOSE, "ps", "--quiet", "minio", *SERVICES.values())
        return *sorted(running.split()), *sorted(self.folder.iterdir())

    def read_config(self):
        return (self.folder / "eyrie-backup/eyrie.yaml").read_text()

    def write_config(self, text):
        (self.folder / "eyrie-backup/eyrie.yaml").write_text(text)

    @contextlib.contextmanager
    def set_variables(self, variables):
        file = self.folder / "docker-compose.yml"
        original = file.read_text()
        project = json.loads(original)
        project["services"]["standalone"]["environment"] |= variables
        file.write_text(json.dumps(project))
        yield
        file.write_text(original)


check_table(Project())
