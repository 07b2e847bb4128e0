"""SeaweedFS from conda-forge. The module replaces the image's entrypoint, so no variable is emulated.

conda-forge's version is older than the module's, and lacks the Lance server that the module turns off.
The store's settings follow https://github.com/seaweedfs/seaweedfs/blob/4.44/docker/filer.toml.
"""

from tests.apps.image import AppImage

_WEED = """#!/bin/sh
for each; do shift; test "$each" = -s3.port.lance=0 || set -- "$@" "$each"; done
exec /opt/conda/bin/weed "$@"
"""
_FILER = '[leveldb2]\nenabled = true\ndir = "/data/filerldb2"\n'

IMAGES = {
    "docker.io/chrislusf/seaweedfs": AppImage(
        conda=("seaweedfs=4.18",),
        files={"usr/bin/weed": _WEED, "etc/seaweedfs/filer.toml": _FILER},
        run="useradd -u 1000 seaweed && install -d -o seaweed /data",
        changes=("WORKDIR /data",),
    )
}
