"""Stand-ins for the official images that the Dockerfiles in `source_projects` start from.

The lab has no package index, so they already have the projects' dependencies.
"""

from pathlib import Path

from tests.apps.image import AppImage
from tests.lab.image import Image
from tests.lab.notes_project import python_image
from tests.real import require

_NGINX = "/usr/sbin/nginx"
# Like the official image, it starts as root, changes its workers' user, and reopens both output streams.
_NGINX_SETTINGS = """\
user nginx;
error_log /dev/stderr notice;
pid /run/nginx.pid;
events {}
http {
    access_log /dev/stdout;
    server { listen 80; root /usr/share/nginx/html; }
}
"""


def base_images():
    """Return the images by their names at Docker Hub."""
    require(Path(_NGINX).exists(), "nginx is not installed")
    nginx = Image(
        programs=(_NGINX,),
        files={
            "etc/nginx/nginx.conf": _NGINX_SETTINGS,
            "etc/passwd": "root:x:0:0::/root:/bin/sh\nnginx:x:101:101::/nonexistent:/bin/false\n",
            "etc/group": "root:x:0:\nnginx:x:101:\n",
            "usr/share/nginx/html/index.html": "Welcome to nginx!",
        },
        folders={"var/lib/nginx": 101},
        changes=("ENV PATH=/usr/sbin:/usr/bin", "STOPSIGNAL SIGQUIT", 'CMD ["nginx", "-g", "daemon off;"]'),
    )
    node = AppImage(
        conda=("nodejs=26",),
        npm=("pg@8.21.0",),
        files={"usr/local/bin/docker-entrypoint.sh": '#!/bin/sh\nexec "$@"\n'},
        run="""
            useradd --create-home --uid 1000 node
            mkdir -p /app/node_modules && cp -r /opt/conda/lib/node_modules/pg /app/node_modules
        """,
        changes=("ENV npm_config_offline=true", 'ENTRYPOINT ["docker-entrypoint.sh"]', 'CMD ["node"]'),
    )
    return {
        "library/nginx:1.27": nginx,
        "library/node:26-slim": node,
        "library/python:3.15-slim": python_image(),
    }
