"""Calls that change rows, or the segments that hold them."""

from pymilvus import BulkInsertState, connections, utility
from pymilvus.client.call_context import CallContext

from .. import imports
from ..application import Application, NotNow
from ..deployment import ADDRESS
from ..host import TIMEOUT_SECS, retry
from ..known_faults import IMPORTS_INTO_DATABASES_SINCE, MERGES_BESIDE_DELETES_SINCE
from ..model import Row
from .deck import call


@call(weight=8)
def insert(app: Application) -> object:
    collection = app.choose_collection()
    app.insert(collection, app.choose([1, 20, 150]))
    return collection


@call(weight=6)
def upsert(app: Application) -> object:
    collection = app.choose_collection(lambda one: app.release >= (2, 5) or not one.has_generated_keys)
    may_be_partial = app.release >= (2, 6, 2) and not collection.has_field("structs")
    if not (may_be_partial and app.rng.random() < 0.4):
        app.upsert(collection, 15)
        return collection

    partition, serials = app.choose_rows(collection, 5)
    app.ensure_loaded(collection)
    field = app.choose(field for field in collection.fields if field.name.startswith("scalar"))
    changes = [{"id": collection.rows[serial].values["id"], field.name: field.type.draw(app.rng)} for serial in serials]
    keys = app.call(collection, "upsert", changes, partition_name=partition, partial_update=True)["ids"]
    for serial, change, key in zip(serials, changes, keys, strict=True):
        collection.rows[serial] = Row(partition, collection.rows[serial].values | change | {"id": key})
    return f"{collection}, only {field.name}"


@call(weight=6)
def delete(app: Application) -> object:
    collection = app.choose_collection()
    if app.rng.random() < 0.6:
        app.delete(collection, 10)
        return collection

    remainder = app.rng.randrange(17)
    app.ensure_loaded(collection)
    condition = f"serial % 17 == {remainder}"
    # The delete of 2.3.5 does not wait for earlier writes, as a query does.
    app.call(collection, "query", filter=condition, output_fields=["serial"], consistency_level="Strong")
    app.call(collection, "delete", filter=condition, consistency_level="Strong")
    collection.rows = {serial: row for serial, row in collection.rows.items() if serial % 17 != remainder}
    return f"{collection}, by a filter"


@call(weight=0.5)
def do_bulk_insert(app: Application) -> object:
    collection = app.choose_collection(lambda one: not one.has_generated_keys)
    if app.release < IMPORTS_INTO_DATABASES_SINCE and collection.database != "default":
        raise NotNow

    partition = app.choose(collection.partitions)
    rows = collection.draw_new_rows(app.rng, 100)
    name = app.make_name("import")
    file = app.deployment.upload(name, {"rows": [collection.omit_computed(values) for values in rows]})

    connections.connect(name, address=ADDRESS, db_name=collection.database)
    # In this call, the client ignores the database of the connection.
    options = {"timeout": TIMEOUT_SECS, "using": name, "context": CallContext(db_name=collection.database)}
    task = utility.do_bulk_insert(collection.name, [file], partition or None, **options)

    def check_completed() -> None:
        state = utility.get_bulk_insert_state(task, timeout=TIMEOUT_SECS, using=name)
        assert state.state == BulkInsertState.ImportCompleted, state

    retry(check_completed)
    connections.disconnect(name)
    collection.rows |= {values["serial"]: Row(partition, values) for values in rows}

    # Queries see imported rows after the next load.
    app.call(collection, "release_collection")
    return collection


@call(imports.COMMITS_SINCE)
def commit_import(app: Application) -> object:
    begun = imports.begin(app)
    begun.wait_for("Uncommitted")
    begun.commit(app)
    return begun.collection


@call((2, 6, 11), weight=0.3)
def truncate_collection(app: Application) -> object:
    collection = app.choose_collection()
    app.call(collection, "truncate_collection")
    collection.rows.clear()
    app.insert(collection, 150)
    return collection


@call(weight=3)
def flush(app: Application) -> object:
    collection = app.choose_collection()
    app.call(collection, "flush")
    return collection


@call(weight=0.3)
def flush_all(app: Application) -> object:
    app.root.flush_all()
    return "all collections"


@call(weight=3)
def compact(app: Application) -> object:
    """The next steps run beside it, if the release can bear that."""
    collection = app.choose_collection()
    kinds: list[dict[str, bool]] = [{}]
    if app.release >= (2, 6, 3):
        kinds.append({"is_l0": True})
    if "is_clustering_key" in collection.fields[1].options:
        kinds.append({"is_clustering": True})

    kind = app.choose(kinds)
    if app.release >= MERGES_BESIDE_DELETES_SINCE:
        app.call(collection, "compact", **kind)
    else:
        app.call(collection, "flush")
        app.wait_for_compactions([app.call(collection, "compact")])
    return f"{collection} {kind}"


@call((2, 6, 20), weight=0.2)
def optimize(app: Application) -> object:
    collection = app.choose_collection()
    app.call(collection, "optimize", "2GB")
    return collection
