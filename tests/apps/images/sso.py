"""conda-forge's Gitea and oauth2-proxy. The module replaces Gitea's entrypoint, so no variable is emulated.

https://github.com/go-gitea/gitea/blob/main/Dockerfile
https://github.com/oauth2-proxy/oauth2-proxy/blob/master/Dockerfile
"""

from tests.apps.image import AppImage
from tests.apps.images import caddy

OAUTH2_PROXY = {
    "quay.io/oauth2-proxy/oauth2-proxy": AppImage(
        debian=("wget",),
        conda=("oauth2-proxy",),
        changes=('ENTRYPOINT ["/opt/conda/bin/oauth2-proxy"]',),
    )
}
IMAGES = {
    "docker.io/gitea/gitea": AppImage(
        debian=("curl", "git", "sqlite3"),
        conda=("gitea=1.25.5",),
        run="useradd -u 1000 -d /data/git git && mkdir /app && ln -s /opt/conda/bin /app/gitea",
        changes=("ENV USER=git", "ENV GITEA_CUSTOM=/data/gitea"),
    ),
    **caddy.IMAGES,
    **OAUTH2_PROXY,
}
