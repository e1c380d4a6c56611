"""Milvus's user: its connections, and the steps that change Milvus and the model together."""

import re
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import Any, TypeVar

from pymilvus import Function, FunctionType, MilvusClient, MilvusException, connections

from . import embedder
from .deployment import ADDRESS, EARLY_FLUSHES, STORED_OUTPUTS, Deployment
from .fields import HNSW, MINHASH, STRUCT, Field, Index, Release
from .host import TIMEOUT_SECS, log, retry
from .known_faults import NO_JSON_STATISTICS, list_harmful_indexes, loads_statistics
from .model import EXPIRY, Collection, Row, Values, draw_collection

T = TypeVar("T")

TTL = "collection.ttl.seconds"
PROPERTIES: dict[str, object] = {TTL: 86400, "collection.insertRate.max.mb": 100, "owner": "shop"}
PROPERTIES_OF_3_0: dict[str, object] = {"warmup.scalarField": "disable", "timezone": "UTC"}


class NotNow(Exception):
    """Nothing exists to which a step applies. It has changed nothing."""


class Client:
    """A `MilvusClient` whose calls all have a time limit."""

    def __init__(self, database: str) -> None:
        self.inner = MilvusClient(
            f"http://{ADDRESS}", token="root:Milvus", db_name=database, dedicated=True, timeout=10
        )

    def __getattr__(self, method: str) -> Callable[..., Any]:
        return partial(getattr(self.inner, method), timeout=TIMEOUT_SECS)


class Application:
    def __init__(self, deployment: Deployment, rng: Random) -> None:
        self.deployment = deployment
        self.rng = rng
        self.release: Release = ()
        self.clients: dict[str, Client] = {}
        self.databases = ["default"]
        self.collections: list[Collection] = []
        self.passwords: dict[str, str] = {}
        self.name_count = 0
        # False if every collection is dropped and restored before Milvus restarts.
        self.may_restart = True

    def restart_milvus(self, *, outlives_store: bool = False) -> None:
        while self.clients:
            self.clients.popitem()[1].inner.close()
        connections.disconnect("default")
        self.deployment.restart_milvus(outlives_store=outlives_store)

        retry(lambda: connections.connect(address=ADDRESS, timeout=10))
        retry(lambda: self.root.list_collections())
        version = self.root.get_server_version()
        numbers = re.search(r"(\d+)\.(\d+)\.(\d+)", version)
        assert numbers, f"Milvus calls its release `{version}`, so it is unknown which calls it has"
        self.release = tuple(map(int, numbers.groups()))

        # Only a running Milvus tells its release.
        if not loads_statistics(self.release, self.deployment) and NO_JSON_STATISTICS not in self.deployment.variables:
            self.deployment.variables.append(NO_JSON_STATISTICS)
            self.restart_milvus(outlives_store=outlives_store)
        # After a start, these builds forget the rows that a growing segment has in its manifest (docs/rows.md).
        elif "3.0.0-" in version and self.deployment.has_storage_version_3 and EARLY_FLUSHES in self.deployment.variables:
            self.deployment.variables.remove(EARLY_FLUSHES)
            self.restart_milvus(outlives_store=outlives_store)

    @property
    def root(self) -> Client:
        return self.connect("default")

    def connect(self, database: str) -> Client:
        if database not in self.clients:
            self.clients[database] = Client(database)
        return self.clients[database]

    def call(self, collection: Collection, method: str, *arguments: object, **options: object) -> Any:
        """Calls a method of the client that takes the name of a collection first."""
        return getattr(self.connect(collection.database), method)(collection.name, *arguments, **options)

    def make_name(self, kind: str) -> str:
        self.name_count += 1
        return f"{kind}_{self.name_count}"

    def choose(self, choices: Iterable[T]) -> T:
        candidates = list(choices)
        if not candidates:
            raise NotNow
        return self.rng.choice(candidates)

    def choose_collection(self, fits: Callable[[Collection], object] = lambda _: True) -> Collection:
        return self.choose(filter(fits, self.collections))

    def list_collections(self) -> list[tuple[Client, str]]:
        """Also those of the journal's writer, which the model does not have."""
        clients = [self.connect(database) for database in self.databases]
        return [(client, name) for client in clients for name in sorted(client.list_collections())]

    def create_collection(self, fits: Callable[[Collection], object] = lambda _: True) -> Collection:
        """It is loaded, and has unflushed rows."""
        database, name = self.choose(self.databases), self.make_name("drawn")
        texts = {
            "may_have_text": self.deployment.has_storage_version_3,
            "may_match_text": loads_statistics(self.release, self.deployment),
            "may_have_hashes": STORED_OUTPUTS in self.deployment.variables,
        }
        draw = partial(draw_collection, self.rng, self.release, database, name, **texts)
        collection = next(filter(fits, iter(draw, None)))
        log(repr(collection))

        schema = MilvusClient.create_schema(enable_dynamic_field=collection.is_dynamic, description="é鸟")
        for field in collection.fields:
            data_type, field_options = field.describe()
            schema.add_field(field.name, data_type, **field_options)
        if collection.has_field("terms"):
            schema.add_function(Function("bm25", FunctionType.BM25, ["text"], ["terms"]))
        if collection.has_field("hashes"):
            params = {"num_hashes": embedder.DIM // 4, "shingle_size": 2}
            schema.add_function(Function("minhash", FunctionType.MINHASH, ["text"], ["hashes"], params=params))
        if collection.has_embedding_function:
            schema.add_function(embedder.describe_function())

        options = {"num_shards": collection.shards, "consistency_level": self.choose(["Strong", "Bounded", "Session"])}
        if collection.has_partition_key:
            options["num_partitions"] = 2
        properties = dict(self.rng.sample(self.list_properties(collection), self.rng.randrange(2)))
        if collection.is_isolated:
            properties["partitionkey.isolation"] = True
        if collection.has_field(EXPIRY):
            properties["ttl_field"] = EXPIRY
        options["properties"] = properties
        self.call(collection, "create_collection", schema=schema, **options)
        self.collections.append(collection)

        for field in collection.fields:
            if field.is_vector or self.list_indexes(field) and self.rng.random() < 0.15:
                self.create_index(collection, field)
        self.call(collection, "load_collection")
        self.insert(collection, 200)
        if collection.has_field(EXPIRY):
            self.insert_expired(collection)
        return collection

    def list_properties(self, collection: Collection) -> list[tuple[str, object]]:
        """Those that the collection can have. Its rows expire either by a field or by a time to live."""
        properties = PROPERTIES | (PROPERTIES_OF_3_0 if self.release >= (3, 0) else {})
        return [pair for pair in properties.items() if not (pair[0] == TTL and collection.has_field(EXPIRY))]

    def insert_expired(self, collection: Collection) -> None:
        """Milvus stores these rows, but no query finds them."""
        rows = [values | {EXPIRY: "2020-01-02T03:04:05Z"} for values in collection.draw_new_rows(self.rng, 10)]
        self.write(collection, "insert", collection.partitions[0], rows)
        for values in rows:
            del collection.rows[values["serial"]]

    def list_indexes(self, field: Field) -> list[Index]:
        """Those that the field can have."""
        if field.name == "hashes":
            return [MINHASH]
        refused = list_harmful_indexes(self.release, self.deployment) + ["BITMAP"] * (field.name == "id")
        return [index for index in field.type.indexes if index.since <= self.release and index.name not in refused]

    def create_index(self, collection: Collection, field: Field) -> None:
        indexes = self.list_indexes(field)
        self.rng.shuffle(indexes)
        for index in [HNSW] if collection.is_isolated and field.is_vector else indexes:
            params = dict(index.params)
            if field.is_vector:
                params.setdefault("metric_type", "BM25" if field.name == "terms" else field.type.metric)
            if "json_path" in params:
                params["json_path"] = params["json_path"].format(field=field.name)
            request = MilvusClient.prepare_index_params()
            request.add_index(field.name + "[part]" * (field.type is STRUCT), index.name, field.name, **params)

            try:
                self.call(collection, "create_index", request, sync=False)
            except MilvusException as error:
                if not re.search("invalid index type|index type not supported", error.message):
                    raise
                log(f"this build of Milvus lacks the index {index.name}")
                continue
            log(f"index {index.name} on {field.type_name} {collection}.{field.name}")
            collection.indexes[field.name] = index.name
            return
        raise AssertionError(f"Milvus has no index for {field}")

    def rename(self, collection: Collection, database: str) -> None:
        name = self.make_name("drawn")
        self.call(collection, "rename_collection", name, database)
        log(f"{collection} is now {database}.{name}")
        collection.database, collection.name = database, name

    def create_partition(self, collection: Collection) -> None:
        name = self.make_name("partition")
        self.call(collection, "create_partition", name)
        collection.partitions.append(name)
        self.write(collection, "insert", name, collection.draw_new_rows(self.rng, 80))

    def insert(self, collection: Collection, count: int) -> None:
        self.write(collection, "insert", self.choose(collection.partitions), collection.draw_new_rows(self.rng, count))

    def write(self, collection: Collection, method: str, partition: str, rows: list[Values]) -> None:
        # The client sends an invalid request if a sparse vector is null in all its rows.
        for field in collection.fields:
            is_nullable_sparse = field.type_name == "SPARSE_FLOAT_VECTOR" and field.options.get("nullable")
            if is_nullable_sparse and all(values.get(field.name) is None for values in rows):
                rows[0][field.name] = field.type.draw(self.rng)

        encoded = [collection.encode(collection.omit_computed(values)) for values in rows]
        keys = self.call(collection, method, encoded, partition_name=partition)["ids"]
        for values, key in zip(rows, keys, strict=True):
            collection.rows[values["serial"]] = Row(partition, values | {"id": key})

    def choose_rows(self, collection: Collection, count: int) -> tuple[str, list[int]]:
        """A partition, and the serial numbers of up to so many of its rows."""
        partition = self.choose(filter(collection.list_serials, collection.partitions))
        serials = collection.list_serials(partition)
        return partition, self.rng.sample(serials, min(count, len(serials)))

    def upsert(self, collection: Collection, count: int) -> None:
        partition, serials = self.choose_rows(collection, count)
        if collection.has_generated_keys and self.release >= (3, 0, 3):
            # Milvus queries the keys, so that it can keep them.
            self.ensure_loaded(collection)
        self.write(collection, "upsert", partition, [collection.draw_row(self.rng, serial) for serial in serials])

    def delete(self, collection: Collection, count: int) -> None:
        partition, serials = self.choose_rows(collection, count)
        keys = [collection.rows.pop(serial).values["id"] for serial in serials]
        self.call(collection, "delete", ids=keys, partition_name=self.choose([partition or None, None]))

    def flush_collections(self) -> None:
        log("all collections are flushed")
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda pair: pair[0].flush(pair[1]), self.list_collections()))

    def wait_for_compactions(self, jobs: list[int]) -> None:
        def check_completed() -> None:
            assert all(self.root.get_compaction_state(job) == "Completed" for job in jobs), "a compaction still runs"

        retry(check_completed)

    def is_loaded(self, collection: Collection) -> bool:
        """Whether all its partitions are."""
        states = (self.call(collection, "get_load_state", partition)["state"] for partition in collection.partitions)
        return all(state.name == "Loaded" for state in states)

    def ensure_loaded(self, collection: Collection) -> None:
        if not self.is_loaded(collection):
            self.call(collection, "load_collection")

    @contextmanager
    def release_meanwhile(self, collection: Collection) -> Iterator[None]:
        """Sometimes the collection stays released."""
        self.call(collection, "release_collection")
        yield
        if self.rng.random() < 0.5:
            self.call(collection, "load_collection")

    def revoke(self, role: str, object_type: str, privilege: str, name: str, database: str) -> None:
        """Only the newer call takes the built-in groups of privileges."""
        if privilege.startswith("Collection"):
            self.root.revoke_privilege_v2(role, privilege, name, database)
        else:
            self.root.revoke_privilege(role, object_type, privilege, name, database)

    def drop_aliases(self, collection: Collection) -> None:
        """Milvus demands that before a drop. The model keeps them."""
        for alias in collection.aliases:
            self.connect(collection.database).drop_alias(alias)
