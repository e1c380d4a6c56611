"""Compares Milvus's rows with the model, and its catalog with what it has described before a mistake or a loss."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple

from undo_rows import normalize

from .application import Application, Client
from .fields import VECTORS
from .host import log, retry
from .model import COMPUTED, Collection

# Everything but rows, under names such as `default.birds index vector`.
Catalog = dict[str, Any]

# A collection that is imported gets new IDs and times, and its indexes are built again.
VARYING = {
    *("collection_id", "field_id", "id", "input_field_ids", "output_field_ids", "max_field_id", "schema_version"),
    *("created_timestamp", "update_timestamp", "total_rows", "indexed_rows", "pending_index_rows", "state"),
}
# A Milvus that is loading answers with a part of the rows.
PATIENCE_SECS = 120
STRONG = {"consistency_level": "Strong", "timeout": 30}


class Grant(NamedTuple):
    """The arguments of `grant_privilege`."""

    role_name: str
    object_type: str
    privilege: str
    object_name: str
    db_name: str


def take_catalog(app: Application) -> Catalog:
    """Checks the rows of the loaded collections first: a difference here is not the fault of a later restore."""
    catalog = retry(partial(read_catalog, app), PATIENCE_SECS)
    for collection in filter(app.is_loaded, app.collections):
        retry(partial(check_rows, app, collection), PATIENCE_SECS)
    return catalog


def compare(app: Application, expected: Catalog, collections: list[Collection]) -> None:
    """Compares the catalog, and the rows of these collections, which it leaves loaded."""
    retry(lambda: check_equal("the catalog", expected, read_catalog(app)), PATIENCE_SECS)
    with ThreadPoolExecutor() as pool:
        list(pool.map(app.ensure_loaded, collections))
    for collection in collections:
        retry(partial(check_rows, app, collection), PATIENCE_SECS)
    log(f"{len(expected)} entries of the catalog and {sum(len(one.rows) for one in collections)} rows are equal")


def list_grants(app: Application, role: str) -> list[Grant]:
    grants = [grant for name in app.databases for grant in app.root.describe_role(role, db_name=name)["privileges"]]
    return sorted({Grant(*(grant[name] for name in Grant._fields)) for grant in grants})


def read_catalog(app: Application) -> Catalog:
    catalog = read_access(app)
    for database in app.root.list_databases():
        catalog[f"database {database}"] = app.root.describe_database(database) if app.release >= (2, 5) else {}
        client = app.connect(database)
        for name in client.list_collections():
            catalog |= {f"{database}.{name} {key}": value for key, value in read_collection(app, client, name).items()}

    for collection in app.collections:
        assert catalog.get(f"{collection} aliases") == sorted(collection.aliases), (
            f"{collection} or an alias is missing"
        )
    return catalog


def read_access(app: Application) -> Catalog:
    root = app.root
    catalog: Catalog = {}
    for name in root.list_users():
        user = root.describe_user(name)
        catalog[f"user {name}"] = (sorted(user["roles"]), user["description"])
    for name in root.list_roles():
        catalog[f"role {name}"] = root.describe_role(name)["description"]
        catalog |= {str(grant): grant for grant in list_grants(app, name)}

    for group in root.list_privilege_groups() if app.release >= (2, 5) else []:
        catalog[f"privilege group {group['privilege_group']}"] = sorted(group["privileges"])
    for name in root.list_resource_groups():
        catalog[f"resource group {name}"] = str(root.describe_resource_group(name).config)
    return catalog


def read_collection(app: Application, client: Client, name: str) -> Catalog:
    entries: Catalog = omit_varying(client.describe_collection(name))
    # Newer proxies describe a collection from their cache, which can have earlier aliases.
    entries["aliases"] = sorted((client.list_aliases(name) if app.release >= (2, 4) else entries)["aliases"])
    entries |= {f"field {number}": field for number, field in enumerate(entries.pop("fields"))}
    for index in client.list_indexes(name):
        entries[f"index {index}"] = omit_varying(client.describe_index(name, index))

    for partition in client.list_partitions(name):
        state = client.get_load_state(name, partition)["state"].name
        assert state != "Loading", f"{name} is still loading"
        entries[f"partition {partition}"] = state
    return entries


def omit_varying(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: omit_varying(item) for key, item in value.items() if key not in VARYING}
    return [omit_varying(item) for item in value] if isinstance(value, list) else value


def check_rows(app: Application, collection: Collection) -> None:
    for partition in collection.partitions:
        partitions = [partition] if partition else None
        rows = app.call(collection, "query", "serial >= 0", ["*"], partition_names=partitions, **STRONG)
        expected = {
            serial: normalize(collection.encode(collection.fill_defaults(collection.rows[serial].values)))
            for serial in collection.list_serials(partition)
        }
        found = {row["serial"]: normalize({key: row[key] for key in row if key not in COMPUTED}) for row in rows}
        check_equal(f"{collection} {partition}", expected, found)

    # A query returns one row for each key, but counts all.
    count = app.call(collection, "query", "", ["count(*)"], **STRONG)[0]["count(*)"]
    assert count == len(collection.rows), f"{collection} counts {count} rows instead of {len(collection.rows)}"
    check_searches(app, collection)


def check_searches(app: Application, collection: Collection) -> None:
    """Most indexes are approximate, so any rows of the model will do."""
    rows = [row.values for row in collection.rows.values() if row.values["tenant"] == 0]
    keys = {values["id"] for values in rows}
    for field in collection.fields:
        source = "text" if field.name in COMPUTED else field.name
        samples = [values[source] for values in rows if values.get(source) is not None]
        if field.type_name in VECTORS and samples:
            query = [samples[0] if field.name in COMPUTED else field.type.encode(samples[0])]
            hits = app.call(collection, "search", query, "tenant == 0", anns_field=field.name, **STRONG)[0]
            found = {hit.id for hit in hits}
            assert found and found <= keys, f"a search in {collection}.{field.name} finds {found}"

    if collection.fields[3].options.get("enable_match"):
        count = app.call(collection, "query", "TEXT_MATCH(text, 'heron')", ["count(*)"], **STRONG)[0]["count(*)"]
        expected = sum("heron" in row.values["text"] for row in collection.rows.values())
        assert count == expected, f"a text match in {collection} finds {count} rows instead of {expected}"


def check_equal(subject: str, expected: dict[Any, Any], found: dict[Any, Any]) -> None:
    missing = sorted(expected.keys() - found.keys())
    surplus = sorted(found.keys() - expected.keys())
    changed = [key for key in expected if key in found and expected[key] != found[key]]
    examples = "".join(f"\n  {key}: {describe_change(expected[key], found[key])}" for key in changed[:5])
    assert expected == found, (
        f"{subject}: of {len(expected)}, {len(missing)} are missing {missing[:10]}, "
        f"{len(surplus)} are too many {surplus[:10]}, and {len(changed)} differ{examples}"
    )


def describe_change(expected: Any, found: Any) -> str:
    if isinstance(expected, dict) and isinstance(found, dict):
        equal = {key for key in expected if key in found and expected[key] == found[key]}
        expected, found = ({key: side[key] for key in side.keys() - equal} for side in (expected, found))
    return f"{found} instead of {expected}"
