"""Stands between Milvus and its store, and causes the two faults that a busy machine causes only rarely at Milvus's start.

usage: faulty_store.py PORT STORE_PORT doubled    a data node of 2.3 lists its channels late, and so starts each of them twice
       faulty_store.py PORT STORE_PORT skipped    flushes are not recorded, as when a streaming node of 2.6 is not assigned yet

The first is the real race. The second depends on the order in which two threads get a lock, so only its effect is made.
"""

import asyncio
import re
import sys

PREFACE_LEN, HEADER_LEN, DATA = 24, 9, 0
# Seconds, by the content of a request after gRPC's five bytes.
DELAYS = [
    (re.compile(rb".{5}\n.[^\n]*/channelwatch/\d+\x12", re.DOTALL), 3),  # the list of a node's channels
    (re.compile(rb".{5}\n.{1,12}by-dev/meta/channelwatch/\d+/", re.DOTALL), 2),  # the comparison of a channel's version
]
TRANSACTION = re.compile(rb".{5}\x12", re.DOTALL)
SEGMENT_KEY = re.compile(rb"by-dev/meta/datacoord-meta/(s|binlog|statslog)/")


async def forward_responses(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    while data := await source.read(1 << 16):
        target.write(data)
    target.close()


async def forward_requests(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    """Each stream of HTTP/2 keeps its order, and does not wait for the others."""
    loop = asyncio.get_running_loop()
    held_until: dict[bytes, float] = {}
    target.write(await source.readexactly(PREFACE_LEN))
    while True:
        header = await source.readexactly(HEADER_LEN)
        payload = await source.readexactly(int.from_bytes(header[:3], "big"))
        stream = header[5:]
        if sys.argv[3] == "skipped" and header[3] == DATA and TRANSACTION.match(payload):
            payload = SEGMENT_KEY.sub(lambda found: b"x" * len(found[0]), payload)
        for pattern, seconds in DELAYS:
            if header[3] == DATA and pattern.match(payload):
                held_until[stream] = loop.time() + seconds

        if held_until.get(stream, 0) > loop.time():
            held_until[stream] += 0.001
            loop.call_at(held_until[stream], target.write, header + payload)
        else:
            target.write(header + payload)


async def connect(from_milvus: asyncio.StreamReader, to_milvus: asyncio.StreamWriter) -> None:
    from_store, to_store = await asyncio.open_connection("127.0.0.1", int(sys.argv[2]))
    try:
        await asyncio.gather(forward_requests(from_milvus, to_store), forward_responses(from_store, to_milvus))
    except (asyncio.IncompleteReadError, ConnectionError):
        to_store.close()
        to_milvus.close()


async def main() -> None:
    server = await asyncio.start_server(connect, "127.0.0.1", int(sys.argv[1]))
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
