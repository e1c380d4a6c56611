"""Calls that change databases, collections, partitions, indexes, aliases, and what is loaded."""

from contextlib import nullcontext

from .. import embedder
from ..application import PROPERTIES, Application, NotNow
from ..comparison import list_grants
from ..fields import COMPOUNDS, NULL_ELEMENTS_SINCE, SCALARS, VECTORS, Field, draw_field
from ..known_faults import REVIVES_DROPPED_FUNCTIONS_SINCE, STORES_ALTERED_PROPERTIES_SINCE
from ..model import Collection
from .deck import call

DATABASE_PROPERTY = "database.max.collections"
MAPPED_INDEXES = {"AUTOINDEX", "FLAT", "HNSW", "IVF_FLAT", "BIN_FLAT", "INVERTED", "BITMAP", "SPARSE_INVERTED_INDEX"}


@call(weight=2)
def create_database(app: Application) -> object:
    name = app.make_name("database")
    app.root.create_database(name)
    app.databases.append(name)
    return name


@call((2, 5), weight=2)
def alter_database_properties(app: Application) -> object:
    name = app.choose(app.databases)
    app.root.alter_database_properties(name, {DATABASE_PROPERTY: app.rng.randint(100, 9999)})
    return name


@call((2, 5))
def drop_database_properties(app: Application) -> object:
    name = app.choose(name for name in app.databases if DATABASE_PROPERTY in app.root.describe_database(name))
    app.root.drop_database_properties(name, [DATABASE_PROPERTY])
    return name


@call()
def drop_database(app: Application) -> object:
    name = app.choose(name for name in app.databases[1:] if all(one.database != name for one in app.collections))
    for grant in [grant for role in app.root.list_roles() for grant in list_grants(app, role) if grant.db_name == name]:
        app.revoke(*grant)
    app.root.drop_database(name)
    app.databases.remove(name)
    return name


@call()
def create_collection(app: Application) -> object:
    return app.create_collection()


@call(weight=0.7)
def drop_collection(app: Application) -> object:
    if len(app.collections) < 3:
        raise NotNow
    collection = app.choose_collection()
    app.drop_aliases(collection)
    app.call(collection, "drop_collection")
    app.collections.remove(collection)
    return collection


@call()
def rename_collection(app: Application) -> object:
    collection = app.choose_collection()
    app.rename(collection, collection.database if collection.aliases else app.choose(app.databases))
    return collection


@call(STORES_ALTERED_PROPERTIES_SINCE, weight=2)
def alter_collection_properties(app: Application) -> object:
    collection = app.choose_collection()
    properties = dict([app.choose(app.list_properties(collection))])
    if "warmup.scalarField" in properties and app.call(collection, "get_load_state")["state"].name != "NotLoad":
        raise NotNow
    if app.release >= (2, 6, 2) and not collection.is_dynamic and app.rng.random() < 0.4:
        properties = {"dynamicfield.enabled": True}
        collection.is_dynamic = True
    app.call(collection, "alter_collection_properties", properties)
    return f"{collection} {properties}"


@call((2, 5))
def drop_collection_properties(app: Application) -> object:
    collection = app.choose_collection()
    key = app.choose(sorted(app.call(collection, "describe_collection")["properties"].keys() & PROPERTIES))
    app.call(collection, "drop_collection_properties", [key])
    return f"{collection} {key}"


@call((2, 6), weight=1.5)
def add_collection_field(app: Application) -> object:
    collection = app.choose_collection()
    has_room = sum(field.is_vector for field in collection.fields) < 4 and not collection.is_isolated
    is_vector = app.release >= (2, 6, 20) and has_room and app.rng.random() < 0.2
    field = draw_field(app.rng, app.release, app.make_name("added"), VECTORS if is_vector else SCALARS | COMPOUNDS)
    field.options["nullable"] = True
    collection.fields.append(field)

    data_type, options = field.describe()
    if is_vector:
        with app.release_meanwhile(collection):
            app.call(collection, "add_collection_field", field.name, data_type, **options)
            app.create_index(collection, field)
    else:
        app.call(collection, "add_collection_field", field.name, data_type, **options)
    return f"{collection} {field}"


@call((3, 0))
def add_collection_struct_field(app: Application) -> object:
    collection = app.choose_collection(lambda one: sum(field.is_vector for field in one.fields) < 4 and not one.is_isolated)
    field = Field(app.make_name("structs"), "STRUCT", {"nullable": True})
    collection.fields.append(field)

    options = field.describe()[1]
    with app.release_meanwhile(collection):
        arguments = field.name, options["struct_schema"], options["max_capacity"]
        app.call(collection, "add_collection_struct_field", *arguments, nullable=True)
        app.create_index(collection, field)
    return f"{collection} {field}"


@call(NULL_ELEMENTS_SINCE)
def add_struct_member(app: Application) -> object:
    def list_structs(collection: Collection) -> list[Field]:
        return [field for field in collection.fields if field.type_name == "STRUCT"]

    collection = app.choose_collection(list_structs)
    field = app.choose(list_structs(collection))
    member = Field(app.make_name("member"), app.choose(SCALARS), {"nullable": True})
    data_type, options = member.describe()
    app.call(collection, "add_collection_field", f"{field.name}[{member.name}]", data_type, **options)

    field.members.append(member)
    for row in collection.rows.values():
        if structs := row.values.get(field.name):
            row.values[field.name] = [struct | {member.name: None} for struct in structs]
    return f"{collection} {field}"


@call((3, 0))
def drop_collection_field(app: Application) -> object:
    collection = app.choose_collection(lambda _: app.deployment.has_storage_version_3)
    droppable = (one for one in collection.fields if one.name.startswith(("added", "compound", "story")))
    field = app.choose(one for one in droppable if one.name not in collection.indexes)
    app.call(collection, "drop_collection_field", field.name)
    collection.fields.remove(field)
    for row in collection.rows.values():
        row.values.pop(field.name, None)
    return f"{collection} {field.name}"


@call((2, 5))
def alter_collection_field(app: Application) -> object:
    collection = app.choose_collection()
    app.call(collection, "alter_collection_field", "text", {"max_length": app.rng.randint(65, 999)})
    return collection


@call((2, 6, 8), until=(3, 0))
def add_collection_function(app: Application) -> object:
    collection = app.choose_collection(lambda one: one.has_field("embedding") and not one.has_embedding_function)
    app.call(collection, "add_collection_function", embedder.describe_function())
    collection.has_embedding_function = True
    return collection


@call((2, 6, 8))
def alter_collection_function(app: Application) -> object:
    collection = app.choose_collection(lambda one: one.has_embedding_function)
    app.call(collection, "alter_collection_function", "embed", embedder.describe_function(app.rng.randint(65, 99)))
    return collection


@call((2, 6, 8), weight=0.5, until=(3, 0))
def drop_collection_function(app: Application) -> object:
    collection = app.choose_collection(lambda one: one.has_embedding_function)
    app.call(collection, "drop_collection_function", "embed")
    if app.may_restart and app.release >= REVIVES_DROPPED_FUNCTIONS_SINCE:
        app.call(collection, "add_collection_function", embedder.describe_function())
    else:
        collection.has_embedding_function = False
    return collection


@call(weight=2)
def create_partition(app: Application) -> object:
    collection = app.choose_collection(lambda one: not one.has_partition_key)
    app.create_partition(collection)
    return collection


@call(weight=0.7)
def drop_partition(app: Application) -> object:
    collection = app.choose_collection(lambda one: one.partitions[1:])
    name = collection.partitions.pop()
    app.call(collection, "release_partitions", [name])
    app.call(collection, "drop_partition", name)
    collection.rows = {serial: row for serial, row in collection.rows.items() if row.partition != name}
    return f"{collection} {name}"


@call(weight=2)
def create_index(app: Application) -> object:
    collection = app.choose_collection()
    field = app.choose(one for one in collection.fields if one.name not in collection.indexes and app.list_indexes(one))
    # Earlier releases refuse any further load of a loaded collection that has got an index.
    with app.release_meanwhile(collection) if app.release < (2, 5) else nullcontext():
        app.create_index(collection, field)
    return collection


@call(weight=0.7)
def drop_index(app: Application) -> object:
    collection = app.choose_collection()
    field = app.choose(one for one in collection.fields if one.name in collection.indexes)
    with app.release_meanwhile(collection):
        app.call(collection, "drop_index", field.name)
        del collection.indexes[field.name]
        collection.altered_indexes.discard(field.name)
        if field.is_vector:
            app.create_index(collection, field)
    return f"{collection} {field.name}"


@call((2, 4), weight=0.6)
def alter_index_properties(app: Application) -> object:
    collection = app.choose_collection()
    name = app.choose(name for name, kind in collection.indexes.items() if kind in MAPPED_INDEXES)
    with app.release_meanwhile(collection):
        app.call(collection, "alter_index_properties", name, {"mmap.enabled": True})
    collection.altered_indexes.add(name)
    return f"{collection} {name}"


@call((2, 5), weight=0.6)
def drop_index_properties(app: Application) -> object:
    collection = app.choose_collection(lambda one: one.altered_indexes)
    name = app.choose(sorted(collection.altered_indexes))
    with app.release_meanwhile(collection):
        app.call(collection, "drop_index_properties", name, ["mmap.enabled"])
    collection.altered_indexes.remove(name)
    return f"{collection} {name}"


@call(weight=3)
def create_alias(app: Application) -> object:
    collection = app.choose_collection()
    collection.aliases.append(app.make_name("alias"))
    app.call(collection, "create_alias", collection.aliases[-1])
    return collection


@call()
def alter_alias(app: Application) -> object:
    source = app.choose_collection(lambda one: one.aliases)
    target = app.choose_collection(lambda one: one is not source and one.database == source.database)
    target.aliases.append(source.aliases.pop())
    app.call(target, "alter_alias", target.aliases[-1])
    return f"{source} to {target}"


@call()
def drop_alias(app: Application) -> object:
    collection = app.choose_collection(lambda one: one.aliases)
    collection.dropped_aliases.append(collection.aliases.pop())
    app.connect(collection.database).drop_alias(collection.dropped_aliases[-1])
    return collection


@call()
def load_collection(app: Application) -> object:
    collection = app.choose_collection()
    app.call(collection, "load_collection")
    return collection


@call(weight=0.5)
def release_collection(app: Application) -> object:
    collection = app.choose_collection()
    app.call(collection, "release_collection")
    return collection


@call(weight=0.5)
def load_partitions(app: Application) -> object:
    collection = app.choose_collection(lambda one: one.partitions[1:])
    app.call(collection, "load_partitions", [app.choose(collection.partitions)])
    return collection


@call(weight=0.5)
def release_partitions(app: Application) -> object:
    collection = app.choose_collection(lambda one: one.partitions[1:])
    app.call(collection, "release_partitions", [app.choose(collection.partitions)])
    return collection


@call(weight=0.3)
def refresh_load(app: Application) -> object:
    collection = app.choose_collection(app.is_loaded)
    app.call(collection, "refresh_load")
    return collection
