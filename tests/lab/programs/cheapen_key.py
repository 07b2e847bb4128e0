"""Give a new S3 repository a key that is quick to open. The arguments are those of `restic init`."""

import os
import re
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from minio import Minio

from tests.host.backup.cheap_keys import _replace_key

options = dict(each.partition("=")[::2] for each in sys.argv[1:])
url = Path(options["--repository-file"]).read_text().strip()
server, bucket, repository = url.removeprefix("s3:http://").split("/", 2)
user, secret = re.findall("`(.*)`", Path(os.environ["AWS_SHARED_CREDENTIALS_FILE"]).read_text())
storage = Minio(server, access_key=user, secret_key=secret, secure=False)

(key,) = (each.object_name for each in storage.list_objects(bucket, f"{repository}/keys/"))
with TemporaryDirectory(dir="/dev/shm") as folder:
    storage.fget_object(bucket, key, f"{folder}/key")
    _replace_key(Path(folder, "key"), Path(options["--password-file"]).read_bytes().strip())
    (cheap,) = Path(folder).iterdir()
    storage.fput_object(bucket, f"{repository}/keys/{cheap.name}", str(cheap))
storage.remove_object(bucket, key)
