"""Uploads as the AWS SDK of Milvus 2.6 and 3.0 does: unsigned chunks with a checksum in a trailer.

usage: s3_trailers.py SECRET CA_FILE
"""

import sys

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

DATA = b"rows" * 300_000


def damage(request, **_) -> None:
    assert request.headers["X-Amz-Content-SHA256"] == b"STREAMING-UNSIGNED-PAYLOAD-TRAILER"
    request.body = [request.body.read().replace(b"rows", b"cows", 1)]


s3 = boto3.client(
    "s3",
    endpoint_url="https://127.0.0.1:9000",
    region_name="eu-central-1",
    aws_access_key_id="eyrie",
    aws_secret_access_key=sys.argv[1],
    verify=sys.argv[2],
    config=Config(retries={"total_max_attempts": 1}, proxies={}),
)
for algorithm in ["CRC32", "SHA1", "SHA256"]:
    s3.put_object(Bucket="a-bucket", Key=algorithm, Body=DATA, ChecksumAlgorithm=algorithm)
    s3.meta.events.register("before-send.s3.PutObject", damage)
    try:
        s3.put_object(Bucket="a-bucket", Key=algorithm, Body=DATA, ChecksumAlgorithm=algorithm)
        sys.exit(f"damaged data was accepted with {algorithm}")
    except ClientError as error:
        assert error.response["Error"]["Code"] == "BadDigest", error
    s3.meta.events.unregister("before-send.s3.PutObject", damage)
    assert s3.get_object(Bucket="a-bucket", Key=algorithm)["Body"].read() == DATA
