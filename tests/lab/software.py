"""The images that the lab's registry has, under the names that gitmesh's modules give them.

In `images`, PostgreSQL and Caddy are Debian's, and `programs/gitea.py` stands in for Gitea; `applications`
has conda-forge's.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.lab.forge_postgres import forge_postgres_image
from tests.lab.image import Image
from tests.real import PROJECT, require
from tests.template import template_image

CADDY, GITEA, MARIADB, POSTGRES = map(template_image, ("caddy", "gitea", "mariadb", "postgres"))
_PROGRAMS = Path(__file__).parent / "programs"
_PYTHON = Path("/usr/bin/python3")
_SERVERS = "/usr/lib/postgresql"
_DATA = "var/lib/postgresql/data"


def images() -> dict[str, Image]:
    """Return the base images, by repository and tag."""
    servers = sorted(Path(_SERVERS).glob("*/bin/initdb"))
    require(servers, "PostgreSQL's server is not installed")
    version = servers[-1].parts[-3]
    python = _PYTHON.resolve().name
    path = f"{_SERVERS}/{version}/bin:/usr/bin"
    return {
        POSTGRES: Image(
            packages=(f"postgresql-{version}", f"postgresql-client-{version}", "tzdata"),
            files={"docker-entrypoint.sh": (_PROGRAMS / "docker-entrypoint.sh").read_text()},
            changes=(
                f"ENV PATH={path}",
                'ENTRYPOINT ["/docker-entrypoint.sh"]',
                "USER postgres",
                'CMD ["postgres"]',
                "ENV PGDATA=/var/lib/postgresql/data",
            ),
            folders={"var/lib/postgresql/data": 999},
        ),
        CADDY: Image(
            programs=("/usr/bin/caddy",),
            changes=("ENV XDG_CONFIG_HOME=/config", "ENV XDG_DATA_HOME=/data", "ENV PATH=/usr/bin"),
        ),
        GITEA: Image(
            packages=(f"{python}-minimal", f"lib{python}-minimal", f"lib{python}-stdlib"),
            programs=(f"{_SERVERS}/{version}/bin/psql",),
            files={
                "gitea.py": (_PROGRAMS / "gitea.py").read_text(),
                # This stand-in has no app.ini, so it skips the module's entrypoint.
                "usr/bin/dumb-init": f'#!/bin/sh\nshift 2\nexec /usr/bin/{python} /gitea.py "$@"\n',
            },
            changes=(f"ENV PATH={path}", f'ENTRYPOINT ["/usr/bin/{python}", "/gitea.py"]'),
        ),
    }


def quick_start_images(authority: str) -> dict[str, Image]:
    """Return the template's images with conda-forge's programs. Caddy trusts `authority`."""
    forge = PROJECT / ".venv/forge/bin"
    for each in ("gitea", "caddy"):
        require((forge / each).exists(), f"no {each} (conda-forge has it)")
    usual = ("git", "bash", "curl", "head", "tr", "touch", "sed", "grep", "sync", "true", "sha256sum")
    return {
        GITEA: Image(
            programs=[f"/usr/bin/{each}" for each in usual],
            copied={"opt/bin/gitea": str(forge / "gitea")},
            files={
                "usr/local/bin/docker-entrypoint.sh": (_PROGRAMS / "gitea-rootless.sh").read_text(),
                "usr/bin/dumb-init": '#!/bin/sh\nshift\nexec "$@"\n',
                "usr/bin/gitea": '#!/bin/sh\nexec /opt/bin/gitea --config /etc/gitea/app.ini "$@"\n',
                "etc/passwd": "git:x:1000:1000::/var/lib/gitea/git:/bin/sh\n",
            },
            folders={"opt/gitea/custom": 1000},
            changes=(
                "ENV PATH=/usr/bin",
                "ENV GITEA_WORK_DIR=/var/lib/gitea",
                "ENV HOME=/var/lib/gitea/git",
                'ENTRYPOINT ["/usr/local/bin/docker-entrypoint.sh"]',
            ),
        ),
        POSTGRES: forge_postgres_image(
            # Stop like the official image. On SIGTERM the server would wait for remote clients.
            ("STOPSIGNAL SIGINT", "USER postgres", 'CMD ["postgres"]', f"ENV PGDATA=/{_DATA}"),
            extensions=("citext", "hstore", "pg_trgm"),
            folders={_DATA: 999},
        ),
        CADDY: Image(
            copied={"usr/bin/caddy": str(forge / "caddy")},
            files={"etc/ssl/certs/ca-certificates.crt": authority},
            changes=images()[CADDY].changes,
        ),
    }


def applications() -> dict[str, Image]:
    """Return the images of the Compose files in `projects`, plus PostgreSQL and Caddy."""
    gitea = shutil.which("gitea") or shutil.which("gitea", path=PROJECT / ".venv/forge/bin")
    require(gitea, "no gitea (conda-forge has it)")
    for each in ("radicale", "webdis", "redis-server", "docker-registry", "prometheus"):
        require(Path("/usr/bin", each).exists(), f"{each} is not installed")
    python, path = _PYTHON.resolve().name, "ENV PATH=/usr/bin"
    libraries = ("radicale", "dateutil", "defusedxml", "passlib", "vobject", "six")
    return {
        **{name: each for name, each in images().items() if name.startswith("library/")},
        "library/postgres:17.12": images()[POSTGRES],
        "gitea/gitea:1.25-rootless": Image(
            programs=(
                "/usr/bin/git",
                "/usr/bin/git-upload-pack",
                "/usr/bin/git-receive-pack",
                "/usr/bin/bash",
                "/usr/bin/basename",
                "/usr/bin/dirname",
            ),
            copied={"usr/bin/gitea": str(gitea)},
            files={
                "entrypoint": (_PROGRAMS / "gitea-entrypoint.sh").read_text(),
                "etc/passwd": "git:x:1000:1000::/var/lib/gitea:/bin/sh\n",
            },
            folders={"var/lib/gitea": 1000},
            changes=(
                path,
                "ENV GITEA_WORK_DIR=/var/lib/gitea",
                "USER 1000:1000",
                'ENTRYPOINT ["/entrypoint"]',
            ),
        ),
        "example/tool:1": Image(changes=(path, "USER 1234")),
        "example/site:1": Image(
            files={"srv/www/index.html": "of the image"},
            changes=(path, "USER 1234", 'CMD ["busybox", "httpd", "-f", "-p", "8080", "-h", "/srv/www"]'),
        ),
        "kozea/radicale:3": Image(
            packages=(
                f"{python}-minimal",
                f"lib{python}-minimal",
                f"lib{python}-stdlib",
                *(f"python3-{each}" for each in libraries),
            ),
            changes=(path, f'ENTRYPOINT ["{python}", "-m", "radicale"]'),
        ),
        "nicolas/webdis:latest": Image(programs=("/usr/bin/webdis",), changes=(path,)),
        "library/redis:7": Image(
            programs=("/usr/bin/redis-server", "/usr/bin/redis-cli"),
            folders={"data": 999},
            changes=(path, "USER 999", "WORKDIR /data"),
        ),
        "library/registry:2": Image(
            programs=("/usr/bin/docker-registry",),
            files={"config.yml": "version: 0.1\nstorage: {filesystem: {}}\nhttp: {addr: ':5000'}\n"},
            changes=(path, 'CMD ["docker-registry", "serve", "/config.yml"]'),
        ),
        "prom/prometheus:v2": Image(
            programs=("/usr/bin/prometheus",),
            files={"etc/passwd": "nobody:x:65534:65534::/:/bin/sh\n"},
            folders={"prometheus": 65534},
            changes=(path, "USER nobody", 'ENTRYPOINT ["prometheus"]'),
        ),
    }
