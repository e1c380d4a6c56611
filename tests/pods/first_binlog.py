"""Runs in Milvus's Python, with its client for MinIO: first_binlog.py ADDRESS PREFIX [TEXT]

Prints the beginning of the first object below PREFIX in Milvus's bucket, or replaces that object by TEXT.
"""

import io
import sys

from minio import Minio

BUCKET = "milvus-bucket"
address, prefix, *text = sys.argv[1:]
client = Minio(endpoint=address, access_key="minioadmin", secret_key="minioadmin", secure=False)
name = next(client.list_objects(bucket_name=BUCKET, prefix=prefix, recursive=True)).object_name
if text:
    client.put_object(bucket_name=BUCKET, object_name=name, data=io.BytesIO(text[0].encode()), length=len(text[0]))
else:
    print(client.get_object(bucket_name=BUCKET, object_name=name).read(100))
