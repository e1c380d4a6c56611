"""Collections with drawn and altered schemas are dropped, and come back one by one."""

from concurrent.futures import ThreadPoolExecutor

from .advice import Operator
from .application import Application, NotNow
from .calls import CALLS
from .comparison import compare, take_catalog
from .host import log
from .known_faults import RELOADS_PARTITIONS_SINCE
from .mistakes import protect
from .model import Collection

COLLECTIONS_PER_SEED = 10
# Before 2.5, there are few kinds of fields, and no schema can be altered.
COLLECTIONS_OF_OLD_RELEASES = 3
RESTORES_AT_ONCE = 5
STEPS_PER_COLLECTION = 10
# The calls that change one collection, and how often each is drawn.
WEIGHTS = {
    "add_collection_field": 6,
    "add_collection_struct_field": 2,
    "drop_collection_field": 2,
    "alter_collection_field": 1,
    "alter_collection_properties": 3,
    "drop_collection_properties": 1,
    "add_collection_function": 1,
    "alter_collection_function": 1,
    "drop_collection_function": 1,
    "create_index": 2,
    "alter_index_properties": 2,
    "create_partition": 1,
    "release_partitions": 1,
    "create_alias": 2,
    "grant_privilege": 2,
    "grant_privilege_v2": 1,
    "insert": 3,
    "upsert": 2,
    "delete": 2,
    "flush": 1,
}


def drop_and_restore_all(app: Application, operator: Operator) -> None:
    app.may_restart = False
    CALLS["create_role"].step(app)
    CALLS["create_database"].step(app)
    count = COLLECTIONS_PER_SEED if app.release >= (2, 5) else COLLECTIONS_OF_OLD_RELEASES
    while len(app.collections) < count:
        app.create_collection()
    app.flush_collections()
    alter_collections(app)

    protect(app, operator)
    catalog = take_catalog(app)
    for collection in app.collections:
        app.insert(collection, 20)
        app.delete(collection, 5)
        app.drop_aliases(collection)
        app.call(collection, "drop_collection")

    def restore(collection: Collection) -> None:
        is_done, _ = operator.try_command(f"eyrie backup restore --collection {collection} --at before-drop")
        assert is_done, f"{collection} has not come back"

    with ThreadPoolExecutor(RESTORES_AT_ONCE) as pool:
        list(pool.map(restore, app.collections))
    compare(app, catalog, app.collections)

    catalog = take_catalog(app)
    compact_collections(app)
    app.restart_milvus()
    compare(app, catalog, app.collections)
    log(f"{len(app.collections)} collections are back")


def alter_collections(app: Application) -> None:
    weights = {name: weight for name, weight in WEIGHTS.items() if CALLS[name].applies_to(app.release)}
    if app.release < RELOADS_PARTITIONS_SINCE:
        del weights["release_partitions"]
    for name in app.rng.choices(list(weights), list(weights.values()), k=STEPS_PER_COLLECTION * len(app.collections)):
        try:
            log(f"call {name}: {CALLS[name].step(app)}")
        except NotNow:
            continue


def compact_collections(app: Application) -> None:
    """Merges the imported segments with one of new rows."""
    for collection in app.collections:
        app.insert(collection, 10)
    app.flush_collections()
    jobs = [app.call(collection, "compact") for collection in app.collections]
    app.wait_for_compactions(jobs)
    log(f"compactions: {jobs}")
