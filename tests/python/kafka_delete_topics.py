"""Deletes topics of the Kafka on 127.0.0.1, as `kafka-topics.sh --delete` does. The broker's jars lack that tool.

usage: kafka_delete_topics.py PORT TOPIC...
"""

import socket
import struct
import sys
import time

DELETE_TOPICS, VERSION = 20, 1
TIMEOUT_MS = 30_000
UNKNOWN_TOPIC = 3


def encode(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def delete(port: int, topic: str) -> int:
    """Returns Kafka's error code."""
    header = struct.pack(">hhi", DELETE_TOPICS, VERSION, 1) + encode("test")
    request = header + struct.pack(">i", 1) + encode(topic) + struct.pack(">i", TIMEOUT_MS)
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        stream = connection.makefile("rb")
        response = stream.read(struct.unpack(">i", stream.read(4))[0])
    return struct.unpack(">h", response[-2:])[0]


if __name__ == "__main__":
    for name in sys.argv[2:]:
        code = delete(int(sys.argv[1]), name)
        assert code in (0, UNKNOWN_TOPIC), f"{name}: error {code}"
    # The brokers learn of it a moment after the controller.
    time.sleep(1)
