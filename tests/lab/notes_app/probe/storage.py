"""Use databases and buckets with this instance's logins, and print the result as JSON.

`write TEXT` stores a row and an object, and prints their location. `read LOCATIONS` prints the rows and
the object at each named location, or null for those that this instance cannot read.
"""

import io
import json
import os
import sys
from pathlib import Path

import psycopg
import urllib3
from minio import Minio, S3Error

from probe.events import connect


def s3_client(server):
    keys = [Path(os.environ[name]).read_text() for name in ("ACCESS_KEY_FILE", "BUCKET_KEY_FILE")]
    pool = urllib3.PoolManager(retries=False, timeout=urllib3.Timeout(connect=2, read=60))
    return Minio(server, *keys, secure=False, region="us-east-1", http_client=pool)


def write(text):
    server, bucket = os.environ["BUCKET_SERVER"], os.environ["BUCKET"]
    s3_client(server).put_object(bucket, "note", io.BytesIO(text.encode()), len(text))
    with connect() as database:
        database.execute("create table if not exists notes (note text)")
        database.execute("insert into notes values (%s)", (text,))
        address = {key: getattr(database.info, key) for key in ("host", "port", "dbname")}
    return {"database": address, "server": server, "bucket": bucket}


def read_rows(location):
    try:
        with connect(connect_timeout=10, **location["database"]) as database:
            return [note for (note,) in database.execute("table notes")]
    except psycopg.OperationalError:
        return None


def read_object(location):
    try:
        return s3_client(location["server"]).get_object(location["bucket"], "note").data.decode()
    except (S3Error, urllib3.exceptions.ConnectTimeoutError):
        return None


def read(locations):
    return {name: [read_rows(each), read_object(each)] for name, each in json.loads(locations).items()}


if __name__ == "__main__":
    command, argument = sys.argv[1:]
    print(json.dumps({"write": write, "read": read}[command](argument)))
