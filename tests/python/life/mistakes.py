"""Mistakes that the operator takes back while Milvus runs."""

import csv
import re
import shlex
import time
from collections.abc import Callable
from datetime import datetime, timezone
from pathlib import Path

from . import known_faults
from .advice import Operator, ask_history, find_command
from .application import Application, NotNow
from .comparison import compare, take_catalog
from .fields import ALWAYS, Release
from .host import now_ms, run
from .model import Collection

# The history adds up the writes of each second, and an undo takes back whole seconds.
PAUSE_SECS = 1.5


def drop_collection(app: Application, operator: Operator) -> None:
    collection = choose_victim(app)
    catalog = take_catalog(app)
    since = mark_time()
    app.insert(collection, 10)
    app.drop_aliases(collection)
    app.call(collection, "drop_collection")

    operator.follow(ask_history(f"--since {since} --collection {collection} --kind collection.dropped"))
    drop_revived_aliases(app, collection)
    compare(app, catalog, [collection])
    if app.release >= known_faults.SWEEPS_GRANTS_BY_NAME_SINCE:
        app.rename(collection, collection.database)


def drop_partition(app: Application, operator: Operator) -> None:
    collection = choose_victim(app, lambda one: not one.has_partition_key)
    if not collection.partitions[1:]:
        app.create_partition(collection)
        app.call(collection, "flush")
    partition = app.choose(collection.partitions[1:])
    app.ensure_loaded(collection)
    catalog = take_catalog(app)
    since = mark_time()
    app.write(collection, "insert", partition, collection.draw_new_rows(app.rng, 10))
    app.call(collection, "release_partitions", [partition])
    app.call(collection, "drop_partition", partition)

    operator.follow(ask_history(f"--since {since} --collection {collection} --kind partition.dropped"))
    compare(app, catalog, [collection])


def truncate(app: Application, operator: Operator) -> None:
    collection = choose_victim(app)
    catalog = take_catalog(app)
    since = mark_time()
    app.insert(collection, 10)
    app.call(collection, "truncate_collection")

    report = operator.follow(ask_history(f"--since {since} --collection {collection} --kind collection.truncated"))
    for replaced in set(re.findall(rf"{collection.name}_replaced_\w+", report)):
        app.connect(collection.database).drop_collection(replaced)
    compare(app, catalog, [collection])


def delete_rows(app: Application, operator: Operator) -> None:
    write_and_undo(app, operator, choose_victim(app), app.delete)


def overwrite_rows(app: Application, operator: Operator) -> None:
    # With generated keys, an upsert overwrites nothing: it deletes one row, and adds another.
    write_and_undo(app, operator, choose_victim(app, lambda one: not one.has_generated_keys), app.upsert)


def delete_files(app: Application, operator: Operator) -> None:
    collection = choose_victim(app)
    app.call(collection, "flush")
    catalog = take_catalog(app)
    collection_id = app.call(collection, "describe_collection")["collection_id"]

    # Only files that the backup has had time to copy are deleted. Milvus may have compacted them meanwhile.
    for _ in range(5):
        # A compaction writes its files many seconds before Milvus records the segment.
        files = []
        for segment in app.call(collection, "list_persistent_segments"):
            for folder in app.deployment.object_folders:
                files += folder.glob(f"insert_log/{collection_id}/*/{segment.segment_id}/*/*")
            files += app.deployment.objects.glob(f"delta_log/{collection_id}/*/{segment.segment_id}/*")
        time.sleep(2 * PAUSE_SECS)
        protect(app, operator)
        run(shlex.join(["rm", "-rf", *map(str, files)]))
        if findings := operator.list_findings():
            break
    assert findings, f"doctor does not miss the files of {collection}"

    operator.follow(find_command(findings[0]["then"]))
    compare(app, catalog, [])
    app.call(collection, "release_collection")
    compare(app, take_catalog(app), [collection])


MISTAKES: dict[Callable[[Application, Operator], None], Release] = {
    drop_collection: ALWAYS,
    drop_partition: ALWAYS,
    truncate: (2, 6, 11),
    delete_rows: ALWAYS,
    overwrite_rows: ALWAYS,
    delete_files: ALWAYS,
}


def protect(app: Application, operator: Operator) -> None:
    """Waits until the backup has everything. Without a write, it would take half a minute to say so."""
    since_ms = now_ms()
    time.sleep(0.5)
    app.insert(app.collections[0], 1)
    operator.wait_until_protected(since_ms)


def drop_revived_aliases(app: Application, collection: Collection) -> None:
    """An alias that was dropped within ten minutes before its collection comes back with it."""
    client = app.connect(collection.database)
    for alias in collection.dropped_aliases:
        # Milvus accepts the drop of an alias that does not exist.
        client.drop_alias(alias)


def choose_victim(app: Application, fits: Callable[[Collection], bool] = lambda _: True) -> Collection:
    try:
        return app.choose_collection(lambda one: one.rows and fits(one))
    except NotNow:
        return app.create_collection(fits)


def mark_time() -> str:
    time.sleep(PAUSE_SECS)
    mark = datetime.now(timezone.utc).isoformat(timespec="milliseconds")
    time.sleep(PAUSE_SECS)
    return mark


def write_and_undo(
    app: Application, operator: Operator, collection: Collection, write: Callable[[Collection, int], None]
) -> None:
    catalog = take_catalog(app)
    earlier_rows = dict(collection.rows)
    since = mark_time()
    write(collection, 60)
    time.sleep(PAUSE_SECS)
    app.insert(collection, 10)
    if app.rng.random() < 0.3:
        app.call(collection, "flush")

    undo(app, operator, collection, ask_history(f"--since {since} --collection {collection} --kind rows"))
    collection.rows |= earlier_rows
    take_new_keys(collection)
    compare(app, catalog, [collection])


def undo(app: Application, operator: Operator, collection: Collection, command: str) -> None:
    if not collection.has_generated_keys or "Next: to keep the keys, set" not in operator.try_command(command)[1]:
        operator.follow(command)
        return

    app.call(collection, "alter_collection_properties", {"allow_insert_auto_id": "true"})
    operator.follow(command)
    app.call(collection, "drop_collection_properties", ["allow_insert_auto_id"])


def take_new_keys(collection: Collection) -> None:
    file = Path("new-keys.csv")
    if not file.exists():
        return
    new_keys = {old: new for old, new in csv.reader(file.read_text().splitlines())}
    for row in collection.rows.values():
        key = row.values["id"]
        row.values["id"] = type(key)(new_keys.get(str(key), key))
    file.unlink()
