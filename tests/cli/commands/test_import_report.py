"""The import report grows with the decisions, and not with the variables."""

from __future__ import annotations

import json
from pathlib import Path

from tests.composefile.drafts import compose_text, run_import


def write_project(folder: Path, variables: int) -> Path:
    """Give two services `variables` unchanged and as many unset variables, and one that is rewritten."""
    folder.mkdir()
    (folder / ".env").write_text("".join(f"LIMIT_{each}=1\n" for each in range(variables)))
    unset = ", ".join(f"UNSET_{each}" for each in range(variables))
    keys = f"env_file: .env, environment: [TZ=UTC, {unset}]"
    (folder / "compose.yaml").write_text(compose_text(keys, worker=f"image: a/b:1, restart: always, {keys}"))
    return folder


def test_unchanged_variables_are_counted_per_service(tmp_path: Path) -> None:
    few, many = (run_import(write_project(tmp_path / str(each), each)).stdout for each in (2, 30))
    assert len(few.splitlines()) == len(many.splitlines())
    assert "web.environment: 60 " in many and "worker.environment: 60 " in many
    assert "worker.environment.TZ" in many and "UNSET_29" in many and "LIMIT_29" not in many


def test_verbose_and_json_list_every_variable(tmp_path: Path) -> None:
    folder = write_project(tmp_path / "shop", 2)
    assert "worker.environment.LIMIT_1" in run_import(folder, "--verbose").stdout
    taken = json.loads(run_import(folder, "--format", "json").stdout)["lists"]["taken"]
    assert "worker.environment.LIMIT_1" in [each["about"] for each in taken]
