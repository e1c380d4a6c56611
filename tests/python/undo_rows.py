"""Collections with every type of field that a release of Milvus has, and the row that a key has in each version."""

import random

import numpy as np
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema

TIMEOUT = 120
PARTITIONS = ["_default", "north", "south"]
RARE_HAN = "\U00024e2d"
# An expression needs escapes for some of these.
KEY_PREFIXES = ["k", 'quote"', "back\\slash", "it's", "é鸟", RARE_HAN]
IS_CURRENT = hasattr(DataType, "INT8_VECTOR")


class Shape:
    """The schema of one seed."""

    def __init__(self, seed):
        self.has_text_keys = seed % 2 == 1
        self.placement = ["partitions", "partition key", "none"][seed % 3]
        self.shards = 1 + seed // 2 % 3
        further = ["bits", "sparse", "half", "terms", "bytes"]
        self.vectors = ["dense"] + random.Random(seed).sample(further, 3) if IS_CURRENT else [["dense", "bits"][seed // 6 % 2]]

    def create(self, name):
        key = {"dtype": DataType.VARCHAR, "max_length": 32} if self.has_text_keys else {"dtype": DataType.INT64}
        fields = [
            FieldSchema("id", is_primary=True, **key),
            FieldSchema("tenant", DataType.INT64, is_partition_key=self.placement == "partition key"),
            FieldSchema("flag", DataType.BOOL),
            FieldSchema("tiny", DataType.INT8),
            FieldSchema("short", DataType.INT16),
            FieldSchema("medium", DataType.INT32),
            FieldSchema("single", DataType.FLOAT),
            FieldSchema("double", DataType.DOUBLE),
            FieldSchema("document", DataType.JSON),
            FieldSchema("numbers", DataType.ARRAY, element_type=DataType.INT32, max_capacity=4),
            FieldSchema("words", DataType.ARRAY, element_type=DataType.VARCHAR, max_capacity=4, max_length=16),
            FieldSchema("text", DataType.VARCHAR, max_length=64, **({"enable_analyzer": True} if IS_CURRENT else {})),
        ]
        if IS_CURRENT:
            fields.append(FieldSchema("optional", DataType.VARCHAR, max_length=16, nullable=True))
            fields.append(FieldSchema("usual", DataType.INT64, default_value=7))
        vectors = {field: describe_vector(field) for field in self.vectors}
        fields += [FieldSchema(field, kind, **options) for field, (kind, options, _) in vectors.items()]

        schema = CollectionSchema(fields, enable_dynamic_field=True)
        if "terms" in vectors:
            from pymilvus import Function, FunctionType  # pylint: disable=import-outside-toplevel

            schema.add_function(Function("bm25", FunctionType.BM25, ["text"], ["terms"]))
        options = {"num_partitions": 3} if self.placement == "partition key" else {}
        collection = Collection(name, schema, shards_num=self.shards, timeout=TIMEOUT, **options)
        for partition in PARTITIONS[1:] if self.placement == "partitions" else []:
            collection.create_partition(partition)
        for field, (_, _, (index, metric)) in vectors.items():
            collection.create_index(field, {"index_type": index, "metric_type": metric, "params": {}}, timeout=TIMEOUT)
        return collection

    def make_key(self, number):
        return f"{KEY_PREFIXES[number % len(KEY_PREFIXES)]}{number}" if self.has_text_keys else number - 50

    def make_row(self, number, version):
        """Floats are exact in every width, so that rows compare as equal."""
        dice = random.Random(f"{number} {version}")
        quarter = lambda: dice.randint(-400, 400) / 4
        row = {
            "id": self.make_key(number),
            "tenant": dice.randrange(5),
            "flag": dice.random() < 0.5,
            "tiny": dice.randint(-128, 127),
            "short": dice.randint(-32768, 32767),
            "medium": dice.randint(-(2**31), 2**31 - 1),
            "single": quarter(),
            "double": dice.random(),
            "document": {"version": version, "nested": [quarter(), "é"]},
            "numbers": [dice.randint(-9, 9) for _ in range(dice.randint(1, 4))],
            "words": [f"w{dice.randrange(9)}" for _ in range(dice.randint(1, 4))],
            "text": f"bird {number} in version {version}",
            f"dynamic_{version % 3}": version,
        }
        if IS_CURRENT:
            row.update(optional=dice.choice([None, "", "set"]), usual=dice.choice([7, 8]))
        vectors = {
            "dense": [quarter() for _ in range(8)],
            "bits": bytes(dice.randrange(256) for _ in range(2)),
            "sparse": {dice.randrange(5000): 1.0 + dice.randrange(9) for _ in range(3)},
            "half": np.array([quarter() for _ in range(8)], dtype=np.float16),
            "bytes": np.array([dice.randint(-128, 127) for _ in range(8)], dtype=np.int8),
        }
        return {**row, **{field: vectors[field] for field in self.vectors if field != "terms"}}

    def select(self, numbers):
        quote = lambda key: '"' + key.replace("\\", "\\\\").replace('"', '\\"').replace(RARE_HAN, r"\U00024e2d") + '"'
        keys = [self.make_key(number) for number in numbers]
        return f"id in [{', '.join(quote(key) if self.has_text_keys else str(key) for key in keys)}]"


def describe_vector(field):
    """Its type, its options, and the type and metric of its index."""
    if field in ("sparse", "terms"):
        return DataType.SPARSE_FLOAT_VECTOR, {}, ("SPARSE_INVERTED_INDEX", "IP" if field == "sparse" else "BM25")
    if field == "bits":
        return DataType.BINARY_VECTOR, {"dim": 16}, ("BIN_FLAT", "HAMMING")
    if field == "bytes":
        return DataType.INT8_VECTOR, {"dim": 8}, ("HNSW", "L2")
    return DataType.FLOAT_VECTOR if field == "dense" else DataType.FLOAT16_VECTOR, {"dim": 8}, ("FLAT", "L2")


def normalize(value):
    """The same form for what is written and what a query returns."""
    if isinstance(value, np.ndarray):
        return value.tobytes()
    if isinstance(value, np.generic):
        return value.item()
    if isinstance(value, dict):
        return {key: normalize(item) for key, item in value.items()}
    if isinstance(value, (str, bytes)) or not hasattr(value, "__iter__"):
        return value
    items = [normalize(item) for item in value]
    return items[0] if len(items) == 1 and isinstance(items[0], bytes) else items
