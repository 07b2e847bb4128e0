"""Compose's `order: start-first` is imported only where the mesh accepts it."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import AnyImageRegistry, compose_text, ledger_messages, template_mesh

HEALTH = "healthcheck: {test: [CMD, check]}"


@pytest.mark.parametrize(
    ("keys", "is_imported"),
    [
        (HEALTH, True),
        (
            f"{HEALTH}, volumes: ['data:/data:ro'], environment: {{SECRET_KEY: tulip-4711}}",
            True,
        ),
        (f"{HEALTH}, volumes: ['data:/data']", False),
        ("network_mode: host", False),
    ],
)
def test_start_first(folder, keys, is_imported):
    file = folder / "compose.yaml"
    file.write_text(compose_text(f"{keys}, deploy: {{update_config: {{order: start-first}}}}"))
    mesh = template_mesh().mesh
    draft = draft_module(load([file]), "app", mesh, images=AnyImageRegistry())
    assert ("update" in draft.module["containers"]["web"]) == is_imported
    assert ("web.deploy" in ledger_messages(draft, Disposition.TAKEN)) == is_imported
    assert ("web.deploy" in ledger_messages(draft, Disposition.LEFT)) != is_imported


MIGRATED = f"""\
services:
  web:
    image: example/shop:1
    {HEALTH}
    deploy: {{update_config: {{order: start-first}}}}
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
  migrate: {{image: 'example/shop:1', command: alembic upgrade head}}
volumes: {{data: {{}}}}
"""


@pytest.mark.parametrize(
    ("text", "schedule"),
    [
        (MIGRATED, "release"),
        (MIGRATED.replace("start-first", "stop-first"), "init"),
        (MIGRATED.replace(HEALTH, "network_mode: host"), "init"),
        (MIGRATED.replace("head", "head, volumes: ['data:/data']"), "init"),
    ],
    ids=["safe", "stop-first", "unsafe-container", "job-writes-files"],
)
def test_migration_becomes_a_release_job_only_to_allow_start_first(folder, text, schedule):
    file = folder / "compose.yaml"
    file.write_text(text)
    mesh = template_mesh().mesh
    module = draft_module(load([file]), "app", mesh, images=AnyImageRegistry()).module
    assert module["jobs"]["migrate"]["at"] == schedule
    assert ("update" in module["containers"]["web"]) == (schedule == "release")
