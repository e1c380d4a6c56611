#!/usr/bin/env python3
"""librdkafka's mock broker, from Milvus's Python package, on a free port of 127.0.0.1.

    kafka_broker.py LIBRDKAFKA

It prints its address as one line, and runs until its standard input is closed. Messages are in memory. The mock keeps
only the last 5 MiB of a partition, has no CreateTopics, and creates a topic with four partitions on its first use.
"""

import ctypes
import os
import sys


def start_mock(path):
    """Returns its port."""
    library = ctypes.CDLL(path)
    for name in ("rd_kafka_conf_new", "rd_kafka_new", "rd_kafka_mock_cluster_new"):
        getattr(library, name).restype = ctypes.c_void_p
    library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p

    error = ctypes.create_string_buffer(256)
    config = ctypes.c_void_p(library.rd_kafka_conf_new())
    library.rd_kafka_conf_set(config, b"log_level", b"3", error, ctypes.c_size_t(len(error)))
    client = ctypes.c_void_p(library.rd_kafka_new(0, config, error, ctypes.c_size_t(len(error))))
    cluster = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(client, 1))
    return int(library.rd_kafka_mock_cluster_bootstraps(cluster).rsplit(b":", 1)[1])


print(f"127.0.0.1:{start_mock(sys.argv[1])}", flush=True)
sys.stdin.read()
os._exit(0)
