"""Give a new S3 repository a key that is quick to open. The arguments are those of `restic init`."""

import hashlib
import io
import os
import re
import sys
from pathlib import Path

from minio import Minio

from tests.host.backup.cheap_keys import cheapen_key_file

options = dict(each.partition("=")[::2] for each in sys.argv[1:])
url = Path(options["--repository-file"]).read_text().strip()
server, bucket, repository = url.removeprefix("s3:http://").split("/", 2)
user, secret = re.findall("`(.*)`", Path(os.environ["AWS_SHARED_CREDENTIALS_FILE"]).read_text())
storage = Minio(server, access_key=user, secret_key=secret, secure=False)

(key,) = (each.object_name for each in storage.list_objects(bucket, f"{repository}/keys/"))
password = Path(options["--password-file"]).read_bytes().strip()
cheap = cheapen_key_file(storage.get_object(bucket, key).data, password)
name = f"{repository}/keys/{hashlib.sha256(cheap).hexdigest()}"
storage.put_object(bucket, name, io.BytesIO(cheap), len(cheap))
storage.remove_object(bucket, key)
