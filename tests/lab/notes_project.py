"""Build the application of docs/how-to/frameworks.md from its code blocks, with `notes_app` added.

The lab has no package index, so the stand-in for the Dockerfile's base image already has the requirements.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from tests.apps.image import AppImage
from tests.lab.image import Image
from tests.lab.machine import Machine
from tests.lab.registry import REGISTRY_ADDRESS, push_image
from tests.real import PROJECT, require
from tests.recipe_runner import as_script, sections

_GUIDE = "how-to/frameworks.md"
_FILES = dict(re.findall(r"(?ms)^```\w+\n# [./]*(\S+)\n(.*?)^```", (PROJECT / "docs" / _GUIDE).read_text()))
_BUILD_SCRIPT, DEPLOY_SCRIPT = map(as_script, sections(_GUIDE)["Deploy Django with a hand-written module"])
COMMANDS = sections("how-to/own-application.md")
REPOSITORY = f"{REGISTRY_ADDRESS}/example/notes"
_MODULE = re.sub(r"ghcr\.io|docker\.io", REGISTRY_ADDRESS, _FILES.pop("modules/notes/module.yaml"))
((BASE, _PYTHON),) = re.findall(r"FROM (\S+:([\d.]+)\S*)", _FILES["Dockerfile"])
(_REDIS,) = re.findall(r"library/redis:\S+", _MODULE)

_INSTALL_PROBE = {
    "notes/settings.py": 'INSTALLED_APPS += ["probe"]\nMIDDLEWARE += ["probe.web.middleware"]\n',
    "notes/asgi.py": "from probe.web import with_websocket\napplication = with_websocket(application)\n",
}
_DJANGO_MIGRATION = """\
from django.db import migrations
class Migration(migrations.Migration):
    dependencies = [("probe", "v{previous}")] if {previous} else []
    operations = [migrations.RunSQL("{sql}")]
"""
_ALEMBIC_REVISION = """\
from alembic import op
revision, down_revision = "v{number}", "v{previous}" if {previous} else None
def upgrade():
    op.execute("alter table events add alembic_{number} int")
"""
_BUCKET_SETTINGS = """\
      START_DELAY: '0'
      BUCKET_SERVER: '${objects:host}:${objects:port}'
      BUCKET: '${objects:bucket}'
      ACCESS_KEY_FILE: {file: '${objects:access-key}'}
      BUCKET_KEY_FILE: {file: '${objects:secret-key}'}
"""


def module() -> str:
    """Return the guide's module with the lab's registry, a shorter schedule and a job for Alembic."""
    text = _MODULE.replace("at: daily", "at: '*:0/2'")
    return text + "  alembic: {at: release, like: web, command: [alembic, upgrade, head]}\n"


def module_with_bucket() -> str:
    """Return the guide's module with the lab's registry and a bucket, and without the probe's slow start."""
    text = _MODULE.replace("requires:\n", "requires:\n  objects:   {module: bucket}\n")
    return text.replace("    env:\n", f"    env:\n{_BUCKET_SETTINGS}")


def module_for_replicas() -> str:
    """Return the guide's module with the lab's registry, a job every minute, and each copy's node."""
    text = _MODULE.replace("requires:\n", "requires:\n  machine:   {host: machine}\n")
    text = text.replace("at: daily", "at: '*-*-* *:*:00'")
    return text.replace("    env:\n", "    env:\n      START_DELAY: '0'\n      NODE: '${machine:name}'\n")


def redis_image() -> Image:
    require(Path("/usr/bin/redis-server").exists(), "redis-server is not installed")
    return Image(
        programs=("/usr/bin/redis-server",),
        folders={"data": 999},
        changes=("ENV PATH=/usr/bin", "WORKDIR /data"),
    )


def python_image() -> AppImage:
    requirements = (*_FILES["requirements.txt"].split(), "alembic~=1.20.1", "minio~=7.2")
    return AppImage(conda=(f"python={_PYTHON}", "pip"), pypi=requirements)


def create_project(laptop: Machine) -> None:
    """Publish the Python and Redis images, and write the project to ~/notes."""
    push_image(laptop.enclosure, laptop.folder, _REDIS, redis_image())
    pushed = push_image(laptop.enclosure, laptop.folder, "library/python", python_image())
    laptop.run("podman", "pull", pushed, within=600)
    laptop.run("podman", "tag", pushed, BASE)

    project = shutil.copytree(Path(__file__).with_name("notes_app"), laptop.home / "notes")
    laptop.shell(f"podman run --rm -v ~/notes:/app {BASE} django-admin startproject notes /app")
    for path, text in (*_FILES.items(), *_INSTALL_PROBE.items()):
        with (project / path).open("a") as file:
            file.write(text)


def build(laptop: Machine, version: int, fault: str = "") -> str:
    """Build and push a version, and return its name. `fault` is "crash", "500" or "migration".

    Each version adds one Django migration and one Alembic revision.
    """
    files = {
        "probe/release.py": f"VERSION, FAULT = {version}, {fault!r}\n",
        "probe/migrations/__init__.py": "",
    }
    for number in range(1, version + 1):
        fails = fault == "migration" and number == version
        sql = "select 1/0" if fails else f"alter table events add django_{number} int"
        values = {"number": number, "previous": number - 1, "sql": sql}
        files[f"probe/migrations/v{number}.py"] = _DJANGO_MIGRATION.format(**values)
        files[f"revisions/versions/v{number}.py"] = _ALEMBIC_REVISION.format(**values)
    for path, text in files.items():
        file = laptop.home / "notes" / path
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)
    image = f"{REPOSITORY}:{version}"
    script = _BUILD_SCRIPT
    laptop.run("env", "--chdir=/root/notes", f"IMAGE={image}", "sh", "-ec", script, within=600)
    return image
