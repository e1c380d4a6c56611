"""Converts the segments in a folder of Milvus 2.3 to the column groups of storage version 2, with Arrow's Parquet writer.

usage: regroup_binlogs.py FOLDER NAMES

NAMES is JSON: for each collection ID, the names of its fields in the order of their IDs. The layout is that of Milvus 2.6's
source: hidden fields and the primary key in group 0, other scalars in group 1, and each vector in a group with its own ID.
"""

import json
import os
import shutil
import sys
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

KEY_FIELD = 100
ROWS_PER_GROUP = 64


def read_column(path: Path) -> pa.ChunkedArray:
    data = path.read_bytes()
    return pq.read_table(pa.BufferReader(data[data.index(b"PAR1"):])).column(0)


def group_of(field: int, column: pa.ChunkedArray) -> int:
    if pa.types.is_fixed_size_binary(column.type):
        return field
    return 0 if field <= KEY_FIELD else 1


def regroup(segment: Path, names: dict[int, str]) -> None:
    logs = {int(folder.name): sorted(folder.iterdir(), key=lambda log: int(log.name)) for folder in segment.iterdir()}
    batches = [{field: read_column(paths[number]) for field, paths in sorted(logs.items())} for number in range(len(logs[0]))]
    shutil.rmtree(segment)

    for number, columns in enumerate(batches):
        groups: dict[int, dict[int, pa.ChunkedArray]] = {}
        for field, column in columns.items():
            groups.setdefault(group_of(field, column), {})[field] = column
        all_fields = ";".join(",".join(map(str, members)) for members in groups.values())

        for group, members in groups.items():
            schema = pa.schema(
                pa.field(names[field], column.type, nullable=False, metadata={"PARQUET:field_id": str(field)})
                for field, column in members.items()
            ).with_metadata({"group_field_id_list": all_fields})
            folder = segment / str(group)
            folder.mkdir(parents=True, exist_ok=True)
            table = pa.table(list(members.values()), schema=schema)
            pq.write_table(table, folder / str(1000 * (number + 1) + group), compression="zstd", row_group_size=ROWS_PER_GROUP)


def main() -> None:
    for collection, own_names in json.loads(sys.argv[2]).items():
        names = {0: "RowID", 1: "Timestamp", **dict(enumerate(own_names, KEY_FIELD))}
        for segment in list(Path(sys.argv[1], "insert_log", collection).glob("*/*")):
            regroup(segment, names)


main()
# A thread of Arrow that frees a Python object while the interpreter shuts down aborts the process.
os._exit(0)
