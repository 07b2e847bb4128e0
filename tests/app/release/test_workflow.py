"""The place, the trigger and the arguments of an application's workflow."""

import shlex

import pytest
from msgspec.structs import replace
from ruamel.yaml import YAML

from gitmesh.app.add.run import AddRequest
from gitmesh.app.edits.assign import AssignOptions
from gitmesh.app.errors import UsageError
from gitmesh.app.release import workflow
from gitmesh.app.release.request import ReleaseRequest
from gitmesh.app.release.source import BuildSecret, open_source
from gitmesh.app.release.workflow import script_arguments
from tests.cli.small_mesh import commit, git, write_mesh

SHOP = "module: shop\ncontainers:\n  web:\n    image: images.example.org/shop:1.0@sha256:…\n"


def test_arguments_stay_text():
    words = ["shop", "my app", "--build-arg=TITLE=it's $(café) #1"]
    assert shlex.split(script_arguments(words)) == words


@pytest.mark.parametrize("value", ["${{ github.event.head_commit.message }}", "a\nb", "a\rb", "a\u2028b"])
def test_expressions_and_line_breaks_are_refused(value):
    with pytest.raises(UsageError):
        script_arguments(["shop", f"--build-arg=TITLE={value}"])


@pytest.fixture
def write(tmp_path):
    """Write the workflow of `shop@athens` for the repository `code`."""
    mesh = write_mesh(tmp_path / "mesh", modules__shop__module=SHOP, assignments__athens__shop="")
    code = tmp_path / "code"
    with (mesh / "mesh.yaml").open("a") as settings:
        settings.write("forge: {kind: gitea, url: 'https://git.example.org/acme/mesh'}\n")
    git(mesh, "update-ref", "refs/remotes/origin/main", commit(mesh))
    service = AddRequest(
        folder=mesh,
        name="shop",
        node=None,
        wishes=AssignOptions(),
        wait_minutes=0,
        vault_host=None,
        read_password=False,
    )

    def write(files, kind="gitea", folder=".", dockerfile="Dockerfile", arguments=(), engine=None, **options):
        missing = [each for each in (dockerfile, *files) if not (code / each).exists()]
        commit(write_mesh(code, dict.fromkeys(missing, "")))
        source = replace(open_source(code / folder, code / dockerfile, None, arguments), **options)
        request = ReleaseRequest(
            service=service, source=source, engine=engine, architecture="amd64", is_confirmed=True
        )
        return workflow.write_workflow(request, kind)

    return write


@pytest.mark.parametrize(
    ("kind", "existing", "chosen"),
    [
        ("gitea", [], ".gitea"),
        ("gitea", [".github"], ".github"),
        ("gitea", [".github", ".gitea"], ".gitea"),
        ("github", [".gitea"], ".github"),
    ],
)
def test_workflow_joins_those_that_the_forge_runs(write, kind, existing, chosen):
    assert write([f"{each}/workflows/test.yml" for each in existing], kind).file.parts[-3] == chosen


@pytest.mark.parametrize(
    ("folder", "dockerfile", "paths"),
    [
        (".", "api/Dockerfile", []),
        ("c++", "c++/Dockerfile", [r"c\+\+/**", ".gitea/workflows/release-shop.yml"]),
        ("api", "Api", ["api/**", ".gitea/workflows/release-shop.yml", "Api", "Api.*ignore"]),
    ],
)
def test_only_a_push_to_the_source_releases(write, folder, dockerfile, paths):
    written = write(["api/main.py"], folder=folder, dockerfile=dockerfile)
    push = YAML(typ="base").load(written.file)["on"]["push"]
    assert push == {"branches": ["main"]} | ({"paths": paths} if paths else {})


def test_job_builds_as_this_machine_would(write):
    written = write([], arguments=["FROM_SHELL", "GIVEN=1"], engine="podman")
    assert "--engine=podman" in written.file.read_text().split()
    assert {"FROM_SHELL", "GIVEN"} & set(" ".join(written.steps).split()) == {"FROM_SHELL"}


def test_job_takes_build_secrets_from_the_forge(write, tmp_path):
    written = write([], secrets=[BuildSecret("npm-token", tmp_path / "token")], no_cache=True)
    step = YAML(typ="base").load(written.file)["jobs"]["release"]["steps"][-1]
    assert step["env"]["npm_token"] == "${{ secrets.BUILD_NPM_TOKEN }}"
    assert {"--build-secret=npm-token", "--no-cache"} <= {*step["run"].split()}
    assert "BUILD_NPM_TOKEN" in " ".join(written.steps)


@pytest.mark.parametrize(
    ("copied", "missing"), [(".", {"lib/", "logo.png"}), ("lib", {"lib/"}), ("src", set())]
)
def test_steps_name_what_the_build_needs_and_the_job_does_not_check_out(write, tmp_path, copied, missing):
    commit(library := write_mesh(tmp_path / "library", {"code": "one"}))
    files = {"Dockerfile": f"FROM scratch\nCOPY {copied} /app\n", ".gitattributes": "*.png filter=lfs"}
    commit(code := write_mesh(tmp_path / "code", {f"web/{name}": text for name, text in files.items()}))
    git(code, "-c", "protocol.file.allow=always", "submodule", "add", "-q", str(library), "web/lib")
    written = write(["web/logo.png"], "github", folder="web", dockerfile="web/Dockerfile")
    assert {each for each in ("lib/", "logo.png") if each in " ".join(written.steps)} == missing
