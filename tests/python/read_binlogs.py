"""Reads the binlogs of a backup with Apache Arrow, and prints the type and the values of each field as JSON.

usage: read_binlogs.py FOLDER

Deletes are the field -1. A type ends with `?` if both the log and its column say that it is nullable. Bytes are in hex.
"""

import io
import json
import os
import pathlib
import struct
import sys

import pyarrow.parquet

fields = {}
for path in sorted(path for path in pathlib.Path(sys.argv[1], "binlogs").rglob("*") if path.is_file()):
    log = path.read_bytes()
    (field,), (extras_len,) = struct.unpack_from("<q", log, 45), struct.unpack_from("<i", log, 81)
    extras = json.loads(log[85 : 85 + extras_len])
    table = pyarrow.parquet.ParquetFile(io.BytesIO(log[85 + extras_len + 33 :])).read(use_threads=False)
    assert table.field(0).nullable == extras.get("nullable", False), path

    entry = fields.setdefault(field, [f"{table.field(0).type}{'?' * table.field(0).nullable}"])
    entry += [value.hex() if isinstance(value, bytes) else value for value in table.column(0).to_pylist()]
print(json.dumps(fields), flush=True)
# A thread of Arrow that frees a Python object while the interpreter shuts down aborts the process.
os._exit(0)
