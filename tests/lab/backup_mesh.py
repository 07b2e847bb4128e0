"""A mesh with PostgreSQL and MariaDB, and an S3 server for its backups."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.host.backup.storage_servers import PASSWORD, USER, WEED, seaweedfs_command
from tests.lab.image import Image
from tests.lab.lab import lab
from tests.lab.mesh import FIRST_NODE, LabMesh
from tests.lab.network import MESH
from tests.lab.postgres_mesh import INIT
from tests.lab.registry import Registry
from tests.lab.software import MARIADB, POSTGRES, images
from tests.real import require

URL = f"s3:http://{MESH}.1:8333/backups"
RESTIC = f"AWS_ACCESS_KEY_ID={USER} AWS_SECRET_ACCESS_KEY={PASSWORD} restic --quiet"
START_MARIADB = """\
#!/bin/sh
set -- --no-defaults --datadir=/var/lib/mysql --socket=/tmp/socket
mariadb-install-db "$@" --force --auth-root-authentication-method=normal --skip-test-db
echo "GRANT ALL ON *.* TO root IDENTIFIED BY '$(cat $MARIADB_ROOT_PASSWORD_FILE)' WITH GRANT OPTION;" >/tmp/q
exec mariadbd "$@" --init-file=/tmp/q --skip-name-resolve
"""


@contextmanager
def backup_mesh(folder: Path) -> Iterator[LabMesh]:
    """Deploy both servers on delphi. athens is booted but not enrolled."""
    require(WEED.exists(), "SeaweedFS is not installed")
    mariadb = Image(
        ("mariadb-server-core", "mariadb-client-core"),
        ("/usr/bin/mariadb-dump", "/usr/bin/sed", "/usr/bin/sync", "/usr/bin/tail", "/usr/bin/du"),
        {"start": START_MARIADB},
        ("ENV PATH=/usr/sbin:/usr/bin", 'ENTRYPOINT ["/start"]'),
    )
    wanted = {POSTGRES: images()[POSTGRES], MARIADB: mariadb}
    with lab(folder, {FIRST_NODE: 13, "athens": 11}) as booted:
        serve = seaweedfs_command(booted.folder / "s3", f"{MESH}.1", 8333)
        booted.network.enclosure.start(*serve, log=booted.folder / "s3/log")
        house = LabMesh(booted)
        house.prepare()
        house.sh(INIT + "gitmesh assign mariadb delphi; systemctl start gitmesh.timer", folder="~")
        house.sh("echo 'isolation: enforce' >> mesh.yaml")
        published = Registry(booted).publish_all(wanted)
        for name, reference in published.items():
            house.use_image(name, reference)
        house.sh("git add -A && git commit -qm First && git push -qu origin main && gitmesh deploy")
        yield house
