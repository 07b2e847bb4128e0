"""Synapse from PyPI, laid out like https://github.com/element-hq/synapse/blob/master/docker/Dockerfile."""

from tests.apps.image import AppImage

# SYNAPSE_CONFIG_PATH: https://github.com/element-hq/synapse/blob/master/docker/start.py
_START = """\
#!/bin/sh
exec python -m synapse.app.homeserver --config-path "$SYNAPSE_CONFIG_PATH"
"""

IMAGES = {
    "ghcr.io/element-hq/synapse": AppImage(
        debian=("curl",),
        conda=("python=3.13", "pip"),
        pypi=("matrix-synapse[oidc]==1.163.2", "psycopg2-binary"),
        files={"start.py": _START},
        changes=('ENTRYPOINT ["/start.py"]',),
    )
}
