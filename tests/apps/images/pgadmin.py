"""pgAdmin from PyPI, laid out like https://github.com/pgadmin-org/pgadmin4/blob/master/Dockerfile."""

from tests.apps.image import AppImage

# PGADMIN_DEFAULT_EMAIL, PGADMIN_DEFAULT_PASSWORD_FILE, PGADMIN_LISTEN_ADDRESS, PGADMIN_LISTEN_PORT and
# PGADMIN_CONFIG_*: https://github.com/pgadmin-org/pgadmin4/blob/master/pkg/docker/entrypoint.sh
_ENTRYPOINT = """\
#!/bin/sh -e
export CONFIG_DISTRO_FILE_PATH=/tmp/config_distro.py
{ echo 'LOG_FILE="/dev/null"'; env | sed -n s/^PGADMIN_CONFIG_//p; } > $CONFIG_DISTRO_FILE_PATH
export PGADMIN_SETUP_EMAIL="$PGADMIN_DEFAULT_EMAIL"
export PGADMIN_SETUP_PASSWORD="$(cat "$PGADMIN_DEFAULT_PASSWORD_FILE")"
exec gunicorn --chdir /pgadmin4 --bind "$PGADMIN_LISTEN_ADDRESS:$PGADMIN_LISTEN_PORT" \\
    --timeout 0 --threads 25 pgAdmin4:app
"""
# Compiling everything would take minutes, mostly for the cloud providers' libraries. One start compiles
# the modules that later starts need.
_RUN = """
ln -s /opt/conda/lib/python3.13/site-packages/pgadmin4 / && useradd --uid 5050 --gid 0 pgadmin
cd /pgadmin4 && PGADMIN_SETUP_EMAIL=a@example.org PGADMIN_SETUP_PASSWORD=temporary python -c 'import pgAdmin4'
rm -r /var/lib/pgadmin /var/log/pgadmin
"""

IMAGES = {
    "docker.io/dpage/pgadmin4": AppImage(
        conda=("python=3.13", "pip"),
        pypi=("pgadmin4==9.18", "gunicorn==23.0.0", "--no-compile"),
        files={"entrypoint.sh": _ENTRYPOINT},
        run=_RUN,
        changes=("USER 5050", 'ENTRYPOINT ["/entrypoint.sh"]'),
    )
}
