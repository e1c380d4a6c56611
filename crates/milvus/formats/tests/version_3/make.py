"""Writes the files of this folder that Milvus 3.0.0 cannot be made to write. `README.md` lists them.

    pip install vortex-data==0.56.0 substrait==0.23.0 typing_extensions flatbuffers fastavro

That is the release of Vortex in Milvus. It writes all of `plain.vx`. For the other such files it chooses the encodings
and writes the chunks, and this script puts them into the layout of milvus-storage. The tests compute the same values.
"""

import os
import struct

import fastavro
import flatbuffers
import pyarrow as pa
import pyarrow.parquet
import vortex
from flatbuffers import number_types
from flatbuffers.table import Table


def noise(row):
    return (row * 2654435761 % 2**32) >> 8


def prose(row):
    return f"{row} " + "".join(["heron ", "gull ", "Möwe ", "鳥 "][noise(row + word) % 4] for word in range(60 + row))


TEXTS = [
    [prose(row) for row in range(40)],
    [prose(7)] * 3,
    [prose(noise(row) % 3) for row in range(60)],
    ["", "x", "0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ"],
    [f"{row:04}" + "ab" * 40 + chr(0x100 + row) for row in range(100)],
]
INTEGERS = [
    (pa.uint8(), [noise(row) % 5 for row in range(1500)]),
    (pa.uint16(), [60000 if row % 500 == 7 else noise(row) % 100 for row in range(1500)]),
    (pa.uint32(), [3000000 + noise(row) % 2000 for row in range(1500)]),
    (pa.uint64(), [noise(row) % 8191 for row in range(1500)]),
    (pa.int32(), [70000 + 9 * row for row in range(1500)]),
    (pa.uint32(), [70000] * 1500),
    (pa.uint32(), [noise(row) if row % 100 == 3 else 70000 for row in range(1500)]),
    (pa.uint32(), [noise(row // 300 + 1) for row in range(1500)]),
    (pa.uint64(), [noise(row // 4) % 3 * 20000 for row in range(1500)]),
    (pa.uint32(), [row // 300 for row in range(1500)]),
]


def compress(array):
    """The bytes of a chunk, and the names of its encodings. Python gets some encodings only inside a struct."""
    compressed = vortex.compress(vortex.array(pa.StructArray.from_arrays([array], ["only"])))
    print(compressed.display_tree())
    _, header, *body = map(bytes, compressed.__reduce__()[1][0])
    message = Table(header, struct.unpack_from("<I", header)[0])
    table = Table(header, message.Indirect(message.Pos + message.Offset(8)))
    names = table.Offset(6)
    return b"".join(body), [table.String(table.Vector(names) + 4 * at).decode() for at in range(table.VectorLen(names))]


def renumber(chunk, own, encodings):
    """Each chunk comes with its own list of encodings, but a file has one for all."""
    chunk = bytearray(chunk)
    start = len(chunk) - 4 - struct.unpack("<I", chunk[-4:])[0]
    array = Table(chunk, start + struct.unpack_from("<I", chunk, start)[0])
    builder = flatbuffers.Builder()

    def copy(position):
        node = Table(chunk, position)
        name = own[node.GetSlot(4, 0, number_types.Uint16Flags)]
        encodings.extend({name} - set(encodings))
        at = node.Offset(8)
        children = [copy(node.Indirect(node.Vector(at) + 4 * n)) for n in range(node.VectorLen(at) if at else 0)]
        settings, buffers = raw(builder, *read_vector(node, 6, 1)), raw(builder, *read_vector(node, 10, 2))
        return table(builder, [("Uint16", encodings.index(name)), settings, tables(builder, children), buffers])

    outer = Table(chunk, array.Indirect(array.Pos + array.Offset(4)))
    root = copy(outer.Indirect(outer.Vector(outer.Offset(8))))
    tree = finish(builder, table(builder, [root, raw(builder, *read_vector(array, 6, 8))]))
    return bytes(chunk[:start]) + tree + struct.pack("<I", len(tree))


def read_vector(node, slot, width):
    at = node.Offset(slot)
    return bytes(node.Bytes[node.Vector(at) :][: width * node.VectorLen(at)]) if at else b"", width


def raw(builder, content, width):
    builder.StartVector(width, len(content) // width, min(width, 8))
    for byte in reversed(content):
        builder.PrependByte(byte)
    return builder.EndVector()


def tables(builder, items):
    builder.StartVector(4, len(items), 4)
    for item in reversed(items):
        builder.PrependUOffsetTRelative(item)
    return builder.EndVector()


def table(builder, fields):
    builder.StartObject(len(fields))
    for slot, field in enumerate(fields):
        if isinstance(field, tuple):
            getattr(builder, f"Prepend{field[0]}Slot")(slot, field[1], 0)
        elif field is not None:
            builder.PrependUOffsetTRelativeSlot(slot, field, 0)
    return builder.EndObject()


def finish(builder, root):
    builder.Finish(root)
    return bytes(builder.Output())


def write(name, arrays):
    file, encodings, segments = b"VTXF", [], b""
    for array in arrays:
        chunk = renumber(*compress(array), encodings)
        segments += struct.pack("<QI4x", len(file), len(chunk))
        file += chunk

    layouts = ["vortex.flat", "vortex.struct", "vortex.chunked", "milvus.v2_zoned_row_group"]
    builder = flatbuffers.Builder()

    def layout(kind, rows, children, segment=b""):
        parts = [None, tables(builder, children), raw(builder, segment, 4)]
        return table(builder, [("Uint16", kind), ("Uint64", rows)] + parts)

    groups = [layout(1, len(one), [layout(0, len(one), [], struct.pack("<I", at))]) for at, one in enumerate(arrays)]
    rows = sum(map(len, arrays))
    tree = finish(builder, layout(3, rows, [layout(2, rows, groups), layout(1, len(arrays), [])]))

    builder = flatbuffers.Builder()
    lists = [[table(builder, [builder.CreateString(name)]) for name in names] for names in (encodings, layouts)]
    lists = [tables(builder, names) for names in lists]
    footer = finish(builder, table(builder, lists + [raw(builder, segments, 16)]))

    builder = flatbuffers.Builder()
    spans = [(len(file), len(tree)), (len(file) + len(tree), len(footer))]
    spans = [table(builder, [("Uint64", start), ("Uint32", length)]) for start, length in spans]
    postscript = finish(builder, table(builder, [None, spans[0], None, spans[1]]))
    with open(name, "wb") as out:
        out.write(file + tree + footer + postscript + struct.pack("<HH", 1, len(postscript)) + b"VTXF")


def read_manifest(path):
    with open(path, "rb") as file:
        reader = fastavro.reader(file)
        return reader.writer_schema, next(reader)


def write_backfilled():
    """Changes the recorded segment `flushed`: another program has replaced the field 104, and 103 has no values."""
    schema, manifest = read_manifest("flushed/200/_metadata/manifest-2.avro")
    keys, notes, vectors, bodies, _ = manifest["column_groups"]
    for folder in "_data", "_metadata":
        os.makedirs(f"backfilled/200/{folder}", exist_ok=True)

    def write_rows(file, rows):
        pyarrow.parquet.write_table(rows, f"backfilled/200/_data/{file['path']}", compression="zstd")
        return file | {"end_index": len(rows), "properties": {}}

    # The outdated values share their files with the keys.
    for at, files in enumerate(zip(keys["files"], notes["files"])):
        rows, drafts = (pyarrow.parquet.read_table(f"flushed/200/_data/{file['path']}") for file in files)
        keys["files"][at] = write_rows(files[0], rows.append_column(drafts.field(0), drafts[0]))
    current = pa.table([[f"note {key}" for key in range(1, 7)]], schema=drafts.schema)
    notes["files"] = [write_rows(notes["files"][0] | {"path": "notes.parquet"}, current)]

    manifest["column_groups"] = [keys, vectors, bodies, notes]
    manifest["delta_logs"] = read_manifest("sorted/200/_metadata/manifest-3.avro")[1]["delta_logs"]
    # A compaction lists a shared file once for each input.
    manifest["lob_files"] *= 2
    with open("backfilled/200/_metadata/manifest-3.avro", "wb") as out:
        fastavro.writer(out, schema, [manifest], sync_marker=b"0123456789abcdef")


write_backfilled()
write("texts.vx", [pa.array(texts) for texts in TEXTS])
write("integers.vx", [pa.array(numbers, kind) for kind, numbers in INTEGERS])
vortex.io.write(pa.table([TEXTS[0]], pa.schema([pa.field("text_data", pa.string(), False)])), "plain.vx")
