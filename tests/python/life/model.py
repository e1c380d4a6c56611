"""What the application has written, kept without Milvus's help."""

from dataclasses import dataclass, field
from random import Random
from typing import Any

from . import embedder
from .fields import COMPOUNDS, SCALARS, STRUCT, TEXT, VECTORS, Field, Release, draw_field, draw_members

Values = dict[str, Any]
TENANTS = 3
# Milvus computes these from the field `text`, and the model does not know their values.
COMPUTED = ("terms", "hashes")
# With the property `ttl_field`, this field has the time at which its row expires.
EXPIRY = "until"


@dataclass
class Row:
    partition: str
    values: Values


@dataclass
class Collection:
    """Rows are known by their field `serial`, since Milvus may generate their primary key `id`."""

    database: str
    name: str
    fields: list[Field]
    shards: int
    is_dynamic: bool
    # The only name is empty if Milvus chooses the partitions.
    partitions: list[str]
    is_isolated: bool = False
    has_embedding_function: bool = False
    aliases: list[str] = field(default_factory=list)
    dropped_aliases: list[str] = field(default_factory=list)
    # The type of each index, which is named after its field.
    indexes: dict[str, str] = field(default_factory=dict)
    altered_indexes: set[str] = field(default_factory=set)
    rows: dict[int, Row] = field(default_factory=dict)
    next_serial: int = 0

    def __str__(self) -> str:
        return f"{self.database}.{self.name}"

    @property
    def has_generated_keys(self) -> bool:
        return bool(self.fields[0].options["auto_id"])

    @property
    def has_partition_key(self) -> bool:
        return self.partitions == [""]

    def has_field(self, name: str) -> bool:
        return any(one.name == name for one in self.fields)

    def list_serials(self, partition: str) -> list[int]:
        return sorted(serial for serial, row in self.rows.items() if row.partition == partition)

    def draw_new_rows(self, rng: Random, count: int) -> list[Values]:
        self.next_serial += count
        return [self.draw_row(rng, serial) for serial in range(self.next_serial - count, self.next_serial)]

    def draw_row(self, rng: Random, serial: int) -> Values:
        values = {one.name: one.draw_value(rng) for one in self.fields[1:] if one.name not in COMPUTED}
        values |= {"serial": serial, "tenant": serial % TENANTS}
        if serial in self.rows:
            values["id"] = self.rows[serial].values["id"]
        elif not self.has_generated_keys:
            values["id"] = f"key-{serial}" if self.fields[0].type_name == "VARCHAR" else serial - 50

        if "embedding" in values:
            values["embedding"] = embedder.embed(values["text"])
        if values.get(EXPIRY):
            values[EXPIRY] = "21" + values[EXPIRY][2:]
        if self.is_dynamic:
            values[f"dynamic_{serial % 2}"] = rng.randrange(1000)
        return values

    def omit_computed(self, values: Values) -> Values:
        return {name: value for name, value in values.items() if name != "embedding" or not self.has_embedding_function}

    def encode(self, values: Values) -> Values:
        present = (one for one in self.fields if values.get(one.name) is not None)
        return values | {one.name: one.type.encode(values[one.name]) for one in present}

    def fill_defaults(self, values: Values) -> Values:
        absent = (one for one in self.fields if values.get(one.name) is None and one.name not in COMPUTED)
        return values | {one.name: one.options.get("default_value") for one in absent}


def draw_collection(
    rng: Random,
    release: Release,
    database: str,
    name: str,
    *,
    may_have_text: bool,
    may_match_text: bool,
    may_have_hashes: bool,
) -> Collection:
    def has(share: float, since: Release = ()) -> bool:
        return release >= since and rng.random() < share

    has_partition_key = has(0.25)
    fields = [
        Field("id", rng.choice(["INT64", "VARCHAR"]), {"is_primary": True, "auto_id": has(0.25)}),
        Field("serial", "INT64", {"is_clustering_key": True} if has(0.3, (2, 5)) else {}),
        Field("tenant", "INT64", {"is_partition_key": has_partition_key}),
        Field("text", "VARCHAR", {"enable_analyzer": True, "enable_match": has(0.5)} if has(0.5, (2, 5)) else {}),
        *(draw_field(rng, release, f"scalar_{number}", SCALARS) for number in range(2)),
        *(draw_field(rng, release, f"compound_{number}", COMPOUNDS) for number in range(2)),
    ]

    if not may_match_text:
        fields[3].options.pop("enable_match", None)

    # Only HNSW can keep tenants apart.
    is_isolated = has_partition_key and has(0.25, (2, 5))
    fields.append(Field("vector", "FLOAT_VECTOR") if is_isolated else draw_field(rng, release, "vector", VECTORS))
    of_structs = {"nullable": True} if has(0.6, (3, 0)) else {}
    further = [
        (Field("terms", "SPARSE_FLOAT_VECTOR"), bool(fields[3].options) and has(0.6)),
        (Field("embedding", "FLOAT_VECTOR"), has(0.3, (2, 6))),
        (Field("hashes", "BINARY_VECTOR"), has(0.3, (3, 0)) and may_have_hashes),
        (Field("structs", "STRUCT", of_structs, members=draw_members(rng, release)), has(0.25, STRUCT.since)),
        (draw_field(rng, release, "second_vector", VECTORS), has(0.3, (2, 4))),
    ]
    fields += [one for one, is_drawn in further if is_drawn and not is_isolated][:2]
    if may_have_text and has(0.6, TEXT.since):
        fields.append(Field("story", "TEXT", {"nullable": True} if has(0.3) else {}))
    if has(0.3, (3, 0)):
        fields.append(Field(EXPIRY, "TIMESTAMPTZ", {"nullable": True}))

    partitions = [""] if has_partition_key else ["_default"]
    collection = Collection(database, name, fields, rng.randint(1, 2), has(0.5), partitions, is_isolated)
    collection.has_embedding_function = collection.has_field("embedding") and has(0.5)
    return collection
