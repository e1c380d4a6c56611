"""Parts of the deployment die in a drawn order, while `milvus_journal.py` writes.

After the recovery, a flush and a restart, Milvus must have every write that the archive or a surviving queue held.
"""

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import datetime
from enum import Enum
from pathlib import Path
from random import Random
from typing import Any

import milvus_journal
from pymilvus import DataType, MilvusClient

from . import imports
from .advice import Operator
from .application import Application
from .comparison import Catalog, compare, take_catalog
from .deployment import ADDRESS, Deployment
from .host import log, now_ms, retry, run, try_run
from .mistakes import protect

JOURNAL = Path("journal")
# How long Milvus is written to after its store has died, at least. Its clock stands still after three seconds.
WITHOUT_STORE_SECS = 5
# Only a pause tells the drop of all collections from the intended drops before it.
DROP_PAUSE_SECS = 60
# The journal's collection with one shard, whose writes are archived in their order.
COUNTED = "texts"


class Part(Enum):
    STORE = "the store, which stays away"
    STORE_DATA = "the store, which comes back empty"
    BUCKET = "the bucket"
    QUEUE = "the queue"
    AGENT = "the agent"
    MACHINE = "everything but the archive and its key"


def draw_parts(rng: Random) -> list[Part]:
    """One to three parts, of which the last has data."""
    first = rng.choices([Part.AGENT, Part.AGENT, Part.STORE, Part.BUCKET, Part.QUEUE], k=rng.randrange(3))
    return [*first, rng.choice([Part.STORE, Part.STORE_DATA, Part.BUCKET, Part.QUEUE, Part.MACHINE])]


def lose_and_recover(app: Application, operator: Operator, parts: list[Part], doomed_next: list[Part]) -> None:
    unfinished = imports.leave_uncommitted(app)
    began_ms = now_ms()
    with write_journal():
        catalog = take_catalog(app)
        disturbed_ms = now_ms()
        app.deployment.disturb_broker(app.rng)
        protected_ms = now_ms()
        operator.wait_until_protected(protected_ms)
        unfinished += imports.leave_running(app)
        if app.deployment.compacts_before_loss:
            begin_compactions(app)
        for index, part in enumerate(parts):
            time.sleep(7 * app.rng.random())
            destroy(app.deployment, part)
            # Milvus goes on to segments that the archive does not know.
            if index == 0 and part == Part.AGENT:
                app.flush_collections()
            if part == Part.STORE:
                time.sleep(WITHOUT_STORE_SECS)
        time.sleep(4 * app.rng.random())
    app.deployment.stop_milvus()

    is_queue_lost = Part.MACHINE in parts or Part.QUEUE in parts
    kept_ms = max(find_last_archived_write(began_ms), protected_ms) if is_queue_lost else now_ms()
    report = operator.recover(choose_first_command(parts))
    if "with these settings" in report:
        assert ("mq.enablePursuitMode: false" in report) == (app.release < (2, 4, 6))
    if names := find_collections_with_resends(report):
        milvus_journal.mark_as_resent(JOURNAL, names, disturbed_ms, protected_ms)
    check_recovered(app, operator, catalog, kept_ms, doomed_next, find_end_of_row_log(report), unfinished)


def begin_compactions(app: Application) -> None:
    """Milvus sorts, merges and indexes the segments of every other collection in the following seconds."""
    collections = app.list_collections()[::2]
    with ThreadPoolExecutor(16) as pool:
        for _ in range(2):
            list(pool.map(lambda pair: pair[0].flush(pair[1]), collections))
    if milvus_journal.forgets_deletes_in_compactions():
        collections = [(client, name) for client, name in collections if name not in milvus_journal.COLLECTIONS]
    log(f"compactions begin: {[client.compact(name) for client, name in collections]}")


def drop_all_and_recover(app: Application, operator: Operator, doomed_next: list[Part]) -> None:
    """A script drops every collection, and `check` names the point before that."""
    for collection in app.collections:
        app.drop_aliases(collection)
        collection.aliases.clear()
    time.sleep(DROP_PAUSE_SECS)
    protect(app, operator)
    catalog = take_catalog(app)
    collections = app.list_collections()
    for client, name in app.rng.sample(collections, len(collections)):
        client.drop_collection(name)

    def find_point() -> str:
        is_ok, output = try_run("eyrie backup check")
        point = re.search(r"--timeline \d+ --at [^\s;`]+", output)
        assert not is_ok and point, f"check names no point before the drops:\n{output}"
        log(f"$ eyrie backup check\n{output}")
        return point[0]

    point = retry(find_point, 60)
    app.deployment.stop_milvus()
    operator.recover(f"eyrie backup recover {point}")
    check_recovered(app, operator, catalog, now_ms(), doomed_next)


def clean_up(app: Application, operator: Operator) -> None:
    """Most collections are dropped on purpose."""
    schema = MilvusClient.create_schema().add_field("id", DataType.INT64, is_primary=True)
    schema.add_field("vector", DataType.FLOAT_VECTOR, dim=2)
    names = [app.make_name("trial") for _ in range(2 * len(app.list_collections()))]
    for name in names:
        app.root.create_collection(name, schema=schema)
    time.sleep(2)
    for name in names:
        app.root.drop_collection(name)
    operator.knows_of_clean_up = True


def find_collections_with_resends(report: str) -> set[str]:
    """The collections of the default database of which the report says that Milvus will store some rows twice."""
    lists = re.findall(r"the kept message queue contains some inserts into (.*?) twice", report)
    return set(re.findall(r"\bdefault\.(\w+)", " ".join(lists)))


def find_end_of_row_log(report: str) -> int | None:
    """The time after which the restore may have any part of the writes, if its report names such a time.

    Either only flushed writes follow, or Milvus's clock had stopped, so that each shard ends at a write of its own.
    """
    warning = re.search(r"(?:WARNING: the row log ends at|Those up to) (\S+Z)", report)
    return round(datetime.fromisoformat(warning[1]).timestamp() * 1000) if warning else None


def check_recovered(
    app: Application,
    operator: Operator,
    catalog: Catalog,
    kept_ms: int,
    doomed: list[Part],
    log_end_ms: int | None = None,
    unfinished: list[imports.Import] | None = None,
) -> None:
    """Rows that Milvus replays wrongly can stay visible until a flush and a restart."""
    app.restart_milvus()
    app.flush_collections()
    app.restart_milvus(outlives_store=Part.STORE in doomed)
    compare(app, catalog, [])
    imports.settle(app, unfinished or [])
    compare(app, take_catalog(app), app.collections)
    if committed := imports.commit_all(app, unfinished or []):
        compare(app, take_catalog(app), committed)
    if log_end_ms is not None:
        retry(lambda: milvus_journal.mark_flushed_as_failed(JOURNAL, max(log_end_ms, kept_ms)))
    check_journal(kept_ms)
    protect(app, operator)
    operator.expect_no_findings()


def check_journal(kept_ms: int) -> None:
    found = milvus_journal.compare_when_stable(JOURNAL, keeps=True)
    lost_ms = found["lost_acked_ms"]
    assert lost_ms is None or lost_ms >= kept_ms, f"the writes up to {kept_ms} were left, but Milvus has {found}"


@contextmanager
def write_journal() -> Iterator[None]:
    """Begins once every collection is written to. A later one that no backup has seen could not come back."""
    before = JOURNAL.read_text().count("late")

    def check_writing() -> None:
        assert JOURNAL.read_text().count("late") > before + 6, "the writer has not begun; see writer.log"

    command = [sys.executable, "-B", "-W", "ignore", milvus_journal.__file__, ADDRESS, "write", str(JOURNAL)]
    with open("writer.log", "a") as output, subprocess.Popen(command, stdout=output, stderr=output) as writer:
        try:
            retry(check_writing)
            yield
        finally:
            writer.kill()


def destroy(deployment: Deployment, part: Part) -> None:
    log(f"lost: {part.value}")
    host, objects = deployment.host, deployment.objects
    if part in (Part.QUEUE, Part.MACHINE):
        host.ask("kill_milvus")
    if part in (Part.AGENT, Part.MACHINE):
        host.ask("kill_agent")
    if part in (Part.STORE, Part.STORE_DATA, Part.MACHINE):
        host.ask("kill_store")
        run(f"rm -rf {deployment.data_dir}")
    if part in (Part.QUEUE, Part.MACHINE) and deployment.has_broker:
        host.ask("replace_broker")

    match part:
        case Part.STORE_DATA:
            deployment.start_store()
        case Part.BUCKET:
            # A running Milvus writes to the folders that are being removed.
            for folder in deployment.object_folders:
                try_run(f"rm -rf {folder}/*_log {folder}/*_stats {folder}/index_files {folder}/index_v1")
        case Part.QUEUE:
            run(f"rm -rf milvus/rocksmq* {objects}/wp")
        case Part.MACHINE:
            run(f"mv milvus/log lost-milvus.log; rm -rf {objects} milvus/* eyrie eyrie.yaml state")
            run("rm -rf eyrie-backup *-settings-* eyrie-store/*-settings-*")


def find_last_archived_write(since_ms: int) -> int:
    """When the client began it. Rows are counted, because Milvus's clock stands still without its store."""
    history = "eyrie backup history --archive ./archive --identity eyrie-backup.key --kind rows.inserted -w json"
    events = [event for event in parse_lines(run(history)) if event["name"] == COUNTED and event["at_ms"] >= since_ms]
    archived_rows = sum(event["rows"] for event in events if event["timeline"] == events[-1]["timeline"])

    began: list[int] = []
    for write in parse_lines(JOURNAL.read_text()):
        is_counted = write["name"] == COUNTED and write["verb"] != "delete" and "acked_ms" not in write
        if is_counted and write["began_ms"] >= since_ms:
            archived_rows -= len(write["keys"])
            if archived_rows >= 0:
                began.append(write["began_ms"])

    assert began, "the history has no write of the journal"
    # A write needs the time tick after it.
    return began[-1] - 1000


def parse_lines(text: str) -> list[Any]:
    """A killed writer may leave half a line."""
    return [json.loads(line) for line in text.splitlines() if line.startswith("{") and line.endswith("}")]


def choose_first_command(parts: list[Part]) -> str:
    """The command with which the manual begins. In release 0.2.0, that is `restore`."""
    archive = "--archive ./archive" if Part.MACHINE in parts else ""
    if "--data-dir" in run("eyrie backup recover --help"):
        return f"eyrie backup recover {archive}"
    source = archive or "--config eyrie.yaml"
    return f"eyrie backup restore {source} --identity eyrie-backup.key --data-dir restored-{now_ms()}"
