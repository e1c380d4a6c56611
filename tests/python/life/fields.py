"""The types of fields and indexes, the release that has brought each, and their values.

The model has values as the JSON of an import has them. Floats are exact in every width.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from struct import pack
from typing import Any

import numpy as np
from pymilvus import DataType, MilvusClient

from .embedder import DIM

Release = tuple[int, ...]
ALWAYS: Release = ()
# Milvus 3.0.6 has such arrays only in structs.
NULL_ELEMENTS_SINCE: Release = (3, 0, 8)


@dataclass(frozen=True)
class Index:
    name: str
    since: Release = ALWAYS
    params: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class FieldType:
    draw: Callable[[Random], Any]
    indexes: list[Index]
    since: Release = ALWAYS
    options: dict[str, Any] = field(default_factory=dict)
    metric: str | None = None
    # How the client takes a value, if not as the model has it.
    encode: Callable[[Any], Any] = lambda value: value


def draw_float(rng: Random) -> float:
    return rng.randint(-100, 100) / 4


def draw_vector(rng: Random) -> list[float]:
    return [byte / 4 for byte in rng.randbytes(DIM)]


def draw_integer(bits: int) -> Callable[[Random], int]:
    return lambda rng: rng.getrandbits(bits) - 2 ** (bits - 1)


def draw_text(rng: Random) -> str:
    return f"bird {rng.choice(['heron', 'é鸟', 'a/b', 'kite'])} {rng.randrange(50)}"


def encode_bfloat16(vector: list[float]) -> bytes:
    return b"".join(pack("<f", number)[2:] for number in vector)


LISTS = {"nlist": 2}
GRAPH = {"M": 4, "efConstruction": 16}
CODES = {"m": 2, "nbits": 4}
HNSW = Index("HNSW", params=GRAPH)
DENSE = [
    Index("FLAT"),
    Index("AUTOINDEX"),
    Index("DISKANN"),
    HNSW,
    Index("IVF_FLAT", params=LISTS),
    Index("IVF_SQ8", params=LISTS),
    Index("IVF_PQ", params=LISTS | CODES),
    Index("SCANN", params=LISTS),
    Index("HNSW_SQ", (2, 5), GRAPH),
    Index("HNSW_PQ", (2, 5), GRAPH | CODES),
    Index("HNSW_PRQ", (2, 5), GRAPH | CODES),
    Index("IVF_RABITQ", (2, 6), LISTS),
    Index("AISAQ", (2, 6, 4)),
]
MINHASH = Index("MINHASH_LSH", (2, 6), {"metric_type": "MHJACCARD", "mh_element_bit_width": 32, "mh_lsh_band": 2})
BINARY = [Index("BIN_FLAT"), Index("BIN_IVF_FLAT", params=LISTS), MINHASH]
INVERTED = [Index("INVERTED", (2, 4)), Index("AUTOINDEX", (2, 5))]
BITMAP = Index("BITMAP", (2, 5))
SORTED = Index("STL_SORT")
INTEGER = [*INVERTED, BITMAP, SORTED]

SCALARS = {
    "BOOL": FieldType(lambda rng: rng.random() < 0.5, [*INVERTED, BITMAP]),
    "INT8": FieldType(draw_integer(8), INTEGER),
    "INT16": FieldType(draw_integer(16), INTEGER),
    "INT32": FieldType(draw_integer(32), INTEGER),
    "INT64": FieldType(draw_integer(64), INTEGER),
    "FLOAT": FieldType(draw_float, [*INVERTED, SORTED]),
    "DOUBLE": FieldType(Random.random, [*INVERTED, SORTED]),
    "VARCHAR": FieldType(
        draw_text,
        [*INVERTED, BITMAP, Index("Trie"), Index("NGRAM", (2, 6, 2), {"min_gram": 2, "max_gram": 3})],
        options={"max_length": 64},
    ),
}
COMPOUNDS = {
    # It draws the number of elements.
    "ARRAY": FieldType(lambda rng: rng.randint(1, 4), [Index("INVERTED", (2, 5))], options={"max_capacity": 4}),
    "JSON": FieldType(
        lambda rng: {"n": rng.randrange(9), "nested": [draw_float(rng), draw_text(rng)]},
        [Index("INVERTED", (2, 5, 11), {"json_path": "{field}['n']", "json_cast_type": "double"})],
    ),
    "GEOMETRY": FieldType(lambda rng: f"POINT ({rng.randrange(90)} {rng.randrange(90)})", [Index("RTREE")], (2, 6, 4)),
    "TIMESTAMPTZ": FieldType(lambda rng: f"20{rng.randint(10, 30)}-03-04T05:06:07Z", [SORTED], (2, 6, 6)),
}
VECTORS = {
    "FLOAT_VECTOR": FieldType(draw_vector, DENSE, ALWAYS, {"dim": DIM}, "L2"),
    "BINARY_VECTOR": FieldType(
        lambda rng: list(rng.randbytes(DIM)), BINARY, ALWAYS, {"dim": 8 * DIM}, "HAMMING", bytes
    ),
    "FLOAT16_VECTOR": FieldType(draw_vector, DENSE, (2, 4), {"dim": DIM}, "IP", lambda value: np.array(value, "f2")),
    "BFLOAT16_VECTOR": FieldType(draw_vector, DENSE, (2, 4), {"dim": DIM}, "L2", encode_bfloat16),
    "INT8_VECTOR": FieldType(
        lambda rng: [byte - 128 for byte in rng.randbytes(DIM)],
        [HNSW],
        (2, 6),
        {"dim": DIM},
        "L2",
        lambda value: np.array(value, "i1"),
    ),
    "SPARSE_FLOAT_VECTOR": FieldType(
        lambda rng: {rng.randrange(500): 1.0 + rng.randrange(9) for _ in range(3)},
        [Index("SPARSE_INVERTED_INDEX"), Index("SPARSE_WAND")],
        (2, 4),
        metric="IP",
    ),
}
STRUCT = FieldType(
    lambda rng: [{"label": draw_text(rng), "part": draw_vector(rng)} for _ in range(rng.randint(1, 3))],
    [HNSW],
    (2, 6, 4),
    {"max_capacity": 4},
    "MAX_SIM_IP",
)
# It needs storage version 3, and the client 3.0.
TEXT = FieldType(lambda rng: " ".join(draw_text(rng) for _ in range(rng.randint(1, 40))), [], (3, 0))
TYPES = SCALARS | COMPOUNDS | VECTORS | {"STRUCT": STRUCT, "TEXT": TEXT}
# The client sends a default with the width of its Python type.
NARROW_TYPES = {"INT8": np.int8, "INT16": np.int16, "INT32": np.int32, "FLOAT": np.float32}
# No schema can have these.
INTERNAL_TYPES = {"NONE", "UNKNOWN", "STRING", "_ARRAY_OF_VECTOR", "_ARRAY_OF_STRUCT"}


@dataclass
class Field:
    name: str
    type_name: str
    options: dict[str, Any] = field(default_factory=dict)
    element: str | None = None
    # Of a struct, those beside `label` and `part`.
    members: list["Field"] = field(default_factory=list)

    @property
    def type(self) -> FieldType:
        return TYPES[self.type_name]

    @property
    def is_vector(self) -> bool:
        return self.type.metric is not None

    def describe(self) -> tuple[DataType, dict[str, Any]]:
        """Its arguments for the client."""
        options = self.type.options | self.options
        if "default_value" in options and self.type_name in NARROW_TYPES:
            options["default_value"] = NARROW_TYPES[self.type_name](options["default_value"])
        if self.element:
            options |= {"element_type": DataType[self.element], **SCALARS[self.element].options}
        if self.type is not STRUCT:
            return DataType[self.type_name], options

        struct = MilvusClient.create_struct_field_schema()
        struct.add_field("label", DataType.VARCHAR, max_length=64).add_field("part", DataType.FLOAT_VECTOR, dim=DIM)
        for member in self.members:
            data_type, member_options = member.describe()
            struct.add_field(member.name, data_type, **member_options)
        return DataType.ARRAY, options | {"element_type": DataType.STRUCT, "struct_schema": struct}

    def draw_value(self, rng: Random) -> Any:
        if self.options.keys() & {"nullable", "default_value"} and rng.random() < 0.3:
            return None
        if self.element:
            elements = [SCALARS[self.element].draw(rng) for _ in range(self.type.draw(rng))]
            return [None if "element_nullable" in self.options and rng.random() < 0.3 else one for one in elements]
        if self.members:
            return [one | {member.name: member.draw_value(rng) for member in self.members} for one in self.type.draw(rng)]
        return self.type.draw(rng)


def draw_field(rng: Random, release: Release, name: str, types: dict[str, FieldType]) -> Field:
    type_name = rng.choice([type_name for type_name, kind in types.items() if kind.since <= release])
    drawn = Field(name, type_name, element=rng.choice(list(SCALARS)) if type_name == "ARRAY" else None)

    nullable_since, nullable_share = ((2, 6, 20), 0.1) if drawn.is_vector else ((2, 5), 0.3)
    if release >= nullable_since and rng.random() < nullable_share:
        drawn.options["nullable"] = True
    if release >= (2, 5) and type_name in SCALARS and rng.random() < 0.3:
        drawn.options["default_value"] = drawn.type.draw(rng)
    if release >= NULL_ELEMENTS_SINCE and drawn.element and rng.random() < 0.6:
        drawn.options["element_nullable"] = True
    return drawn


def draw_members(rng: Random, release: Release) -> list[Field]:
    """An array in a struct is stored as an array of arrays."""
    if release < NULL_ELEMENTS_SINCE:
        return []
    return [draw_field(rng, release, "marks", {"ARRAY": COMPOUNDS["ARRAY"]}), Field("note", "INT16", {"nullable": True})]


def check_types() -> None:
    unknown = (DataType.__members__.keys() | {"TEXT"}) ^ (TYPES.keys() | INTERNAL_TYPES)
    assert not unknown, f"only the client or only fields.py has these types: {unknown}"
