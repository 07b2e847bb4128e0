"""Debian's MariaDB.

Emulates MARIADB_ROOT_PASSWORD_FILE of
https://github.com/MariaDB/mariadb-docker/blob/master/docker-entrypoint.sh
"""

from tests.apps.image import AppImage

_ENTRYPOINT = """\
#!/bin/sh -e
if [ "$1" = mariadbd ] && [ ! -d /var/lib/mysql/mysql ]; then
    mariadb-install-db --force --auth-root-authentication-method=normal --skip-test-db
    password=$(cat "$MARIADB_ROOT_PASSWORD_FILE")
    echo "GRANT ALL ON *.* TO root IDENTIFIED BY '$password' WITH GRANT OPTION;" > /tmp/first.sql
    echo "ALTER USER root@localhost IDENTIFIED BY '$password';" >> /tmp/first.sql
    set -- "$@" --init-file=/tmp/first.sql
fi
exec "$@"
"""
IMAGES = {
    "docker.io/library/mariadb": AppImage(
        debian=("mariadb-server-core", "mariadb-client"),
        files={
            "entrypoint": _ENTRYPOINT,
            "etc/mysql/conf.d/image.cnf": "[mariadbd]\ndatadir=/var/lib/mysql\nskip-name-resolve\n",
        },
        run="install -d -m 1777 /run/mysqld /var/lib/mysql",
        changes=('ENTRYPOINT ["/entrypoint"]', 'CMD ["mariadbd"]'),
    )
}
