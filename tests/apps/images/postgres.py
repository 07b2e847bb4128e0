"""Debian's PostgreSQL.

Emulates POSTGRES_USER, POSTGRES_PASSWORD_FILE and PGDATA of
https://github.com/docker-library/postgres/blob/master/docker-entrypoint.sh
"""

from tests.apps.image import AppImage
from tests.real import PROJECT

IMAGES = {
    "docker.io/library/postgres": AppImage(
        debian=("postgresql-17",),
        files={"entrypoint": (PROJECT / "tests/lab/programs/docker-entrypoint.sh").read_text()},
        run="""
            sed -i -E 's/^postgres:x:[0-9]+:[0-9]+/postgres:x:999:999/' /etc/passwd
            install -d -m 1777 /run/postgresql /var/lib/postgresql/data
            localedef -i en_US -f UTF-8 en_US.UTF-8
        """,
        changes=(
            "ENV PATH=/usr/lib/postgresql/17/bin:/usr/bin",
            "ENV LANG=en_US.utf8",
            "ENV PGDATA=/var/lib/postgresql/data",
            'ENTRYPOINT ["/entrypoint"]',
            'CMD ["postgres"]',
            "STOPSIGNAL SIGINT",
        ),
    )
}
