"""Imports that are committed in a second step, or that are unfinished when a disaster comes."""

import json
import urllib.request
from dataclasses import dataclass
from typing import Any

from .application import Application, NotNow
from .deployment import ADDRESS
from .host import TIMEOUT_SECS, log, retry
from .model import Collection, Row, Values

COMMITS_SINCE = (3, 0)
REST_IMPORTS_SINCE = (2, 6)


@dataclass
class Import:
    collection: Collection
    partition: str
    rows: list[Values]
    job: str = ""
    # Whether Milvus has had all its segments, so that a recovery must keep them.
    was_uncommitted: bool = False

    def call(self, verb: str, **body: object) -> Any:
        content = json.dumps({"dbName": self.collection.database, "jobId": self.job} | body).encode()
        url = f"http://{ADDRESS}/v2/vectordb/jobs/import/{verb}"
        with urllib.request.urlopen(url, content, timeout=TIMEOUT_SECS) as response:
            return json.load(response)

    def read_state(self) -> str:
        answer = self.call("describe")
        if "does not exist" in answer.get("message", ""):
            return "Absent"
        return answer["data"]["state"]

    def wait_for(self, *states: str) -> str:
        def check_state() -> str:
            state = self.read_state()
            assert state in states, f"import {self.job} into {self.collection} is {state}, not one of {states}"
            return state

        return retry(check_state)

    def commit(self, app: Application) -> None:
        answer = self.call("commit")
        assert answer["code"] == 0, answer
        self.wait_for("Completed")
        self.add_rows(app)

    def add_rows(self, app: Application) -> None:
        """Queries see imported rows after the next load."""
        self.collection.rows |= {values["serial"]: Row(self.partition, values) for values in self.rows}
        app.call(self.collection, "release_collection")


def begin(app: Application) -> Import:
    """Where Milvus has commits, the rows stay hidden until one is sent."""
    collection = app.choose_collection(lambda one: not one.has_generated_keys)
    begun = Import(collection, app.choose(collection.partitions), collection.draw_new_rows(app.rng, 100))
    content = {"rows": [collection.omit_computed(values) for values in begun.rows]}
    file = app.deployment.upload(app.make_name("import"), content)

    options = {"auto_commit": "false"} if app.release >= COMMITS_SINCE else {}
    answer = begun.call("create", collectionName=collection.name, partitionName=begun.partition, files=[[file]], options=options)
    assert answer["code"] == 0, answer
    begun.job = answer["data"]["jobId"]
    log(f"import {begun.job} into {collection} begins")
    return begun


def leave_uncommitted(app: Application) -> list[Import]:
    """One import that waits for its commit, if the release and the collections allow that."""
    imports = leave_running(app) if app.release >= COMMITS_SINCE else []
    for one in imports:
        one.was_uncommitted = bool(one.wait_for("Uncommitted"))
    return imports


def leave_running(app: Application) -> list[Import]:
    try:
        return [begin(app)] if app.release >= REST_IMPORTS_SINCE else []
    except NotNow:
        return []


def settle(app: Application, imports: list[Import]) -> None:
    """After a recovery, an import without commits has all its rows or none."""
    for one in imports if app.release < COMMITS_SINCE else []:
        if one.wait_for("Completed", "Failed", "Absent") == "Completed":
            one.add_rows(app)


def commit_all(app: Application, imports: list[Import]) -> list[Collection]:
    """After a recovery, commits what is left of the imports. Returns their collections."""
    committed = []
    for one in imports if app.release >= COMMITS_SINCE else []:
        states = ["Uncommitted"] if one.was_uncommitted else ["Uncommitted", "Failed", "Absent"]
        state = one.wait_for(*states)
        log(f"import {one.job} is {state} after the recovery")
        if state == "Uncommitted":
            one.commit(app)
            committed.append(one.collection)
    return committed
