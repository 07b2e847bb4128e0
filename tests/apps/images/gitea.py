"""conda-forge's Gitea.

Emulates the GITEA_APP_INI, GITEA__section__KEY and GITEA__section__KEY__FILE variables of
https://github.com/go-gitea/gitea/blob/v1.25.3/docker/rootless/usr/local/bin/docker-setup.sh

The user and the environment follow https://github.com/go-gitea/gitea/blob/main/Dockerfile.rootless
"""

from tests.apps.image import AppImage
from tests.real import PROJECT

IMAGES = {
    "docker.io/gitea/gitea": AppImage(
        conda=("gitea=1.25",),
        debian=("git", "curl", "dumb-init"),
        files={
            "usr/local/bin/docker-entrypoint.sh": (
                PROJECT / "tests/lab/programs/gitea-rootless.sh"
            ).read_text(),
            "usr/local/bin/gitea": '#!/bin/sh\nexec /opt/conda/bin/gitea --config /etc/gitea/app.ini "$@"\n',
        },
        run="useradd --uid 1000 --home-dir /var/lib/gitea/git git",
        changes=(
            "ENV GITEA_WORK_DIR=/var/lib/gitea",
            "ENV HOME=/var/lib/gitea/git",
            'ENTRYPOINT ["/usr/bin/dumb-init", "--", "/usr/local/bin/docker-entrypoint.sh"]',
        ),
    )
}
