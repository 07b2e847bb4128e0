"""Measure how many public Compose files import and resolve (docs/development/testing.md)."""

from __future__ import annotations

import os
import re
from collections import Counter
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from gitmesh.app.checks.inherited_findings import downgrade_inherited
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.catalogue.lint import lint
from gitmesh.composefile.analyse.docker_proxies import remove_docker_proxies
from gitmesh.composefile.common.ledger import Disposition, Ledger
from gitmesh.composefile.common.services import container_names
from gitmesh.composefile.common.value import UNSET
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.emit.module import ModuleDraft
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.read.load import Project, load
from gitmesh.composefile.read.mount_kinds import CLOCK
from gitmesh.composefile.reconcile.merge_edits import initial_files
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.credentials.words import to_module_name
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from tests.composefile.app_templates import write_template
from tests.composefile.drafts import AnyImageRegistry, routed_containers, template_mesh
from tests.composefile.official_parser import PROGRAM, OfficialParserError, official_services, our_services
from tests.real import PROJECT, require, shared
from tests.soak import IS_EXHAUSTIVE

pytestmark = pytest.mark.system

DOC = PROJECT / "docs/development/testing.md"
SENTENCE = """\
Of {all} public application templates, {whole} import with all services, and {resolve} resolve
after paths, grants and other operator input are supplied. The public service is found in {found} of {public}.
"""
OF_PROJECTS = """\
Of {all} Compose files from public projects, the official parser accepts {taken} without additional files.
After naming the locally built images in {built} of them, {whole} import with all services and {resolve} \
resolve.
"""
OF_ROUTES = """\
The public HTTP service of these {taken} files is model-labelled. The importer agrees on {found}:
{found_one} of the {one} with such a service, and {found_none} of the {none} without one.
"""
LABELS = Path(__file__).with_name("model-labelled.txt")
MISSED = ["ac-wasmedge-kafka-mysql", "hx-crowdsec", "komodo-periphery"]
"""The files whose routes are not as labelled."""
STRIDE = 1 if IS_EXHAUSTIVE else 5
"""Tests that count nothing for the documentation use every nth project."""
SECRET_NAME = re.compile(r"(PASS(WORD|WD)?|PWD|SECRET|TOKEN|KEY|SALT)$", re.IGNORECASE)
NO_SECRET = re.compile(r"|true|false|yes|no|0|1|/.*")
"""An empty value, a switch as in `ALLOW_EMPTY_PASSWORD`, or a path."""


def assert_documented(sentence: str, counted: Counter[str]) -> None:
    """Assert that the documentation has these figures. GITMESH_BLESS=1 updates them."""
    paragraph = re.sub(r"\\{[a-z_]+\\}", "[0-9]+", re.escape(sentence))
    text = DOC.read_text()
    made, times = re.subn(paragraph, lambda _: sentence.format_map(counted), text)
    if os.environ.get("GITMESH_BLESS") == "1":
        DOC.write_text(made)
    assert times == 1 and made == text, sentence.format_map(counted)


def mesh() -> Checkout:
    """Return the template mesh with only its providers and a MariaDB server, to save time."""
    rest = ("gitea", "miniflux", "umami", "vaultwarden", "redis")
    gone = {path: None for path in template_mesh().files if any(f"/{each}" in path for each in rest)}
    return template_mesh().with_files({**gone, "assignments/sparta/mariadb.yaml": b""})


def has_all_services(project: Project, done: ModuleDraft) -> bool:
    """Return whether every service of the project is in the module."""
    left = {each.about for each in done.ledger.with_outcome(Disposition.LEFT)}
    return bool(done.module["containers"]) and not left & set(project.services)


def unreported_keys(project: Project, done: ModuleDraft) -> list[str]:
    """Return the omitted services, and the keys of imported services, that have no ledger entry."""
    about = {each.about for each in done.ledger.entries}
    names = container_names(project.services)
    there = {*done.module["containers"], *done.module.get("jobs", ())}
    return [part for part in project.services if names[part] not in there and part not in about] + [
        f"{part}.{key}"
        for part, value in project.services.items()
        for key, said in value.map.items()
        for name in (said.map if key == "environment" else [""])
        if names[part] in there and not {f"{part}.{key}", f"{part}.{key}.{name}"} & about
    ]


def false_entries(done: ModuleDraft) -> list[str]:
    """Return the ledger entries that claim a reference, setting or route state that the module lacks."""
    written, requires = str(done.module), done.module["requires"]
    services = {**done.module["containers"], **done.module.get("jobs", {})}
    found = ["it has the mark of an unset variable"] * (ascii(UNSET)[1:-1] in ascii(done))
    for each in done.ledger.with_outcome(Disposition.TAKEN):
        part, _, key = each.about.rpartition(".")
        service, named = services.get(to_module_name(part), {}), re.match(r"`([a-z0-9-]+)[`:]", each.message)
        lacks_key = service and named and key != "ports" and named[1] not in (*service, *requires)
        lacks_requirement = set(each.drafted.reads) - requires.keys()
        if (
            lacks_key
            or lacks_requirement
            or any(one not in written for one in re.findall(r"\$\{[a-z0-9-]+:[a-z]+\}", each.message))
        ):
            found.append(f"{each.about}: {each.message}")
    offered = {one.name for each in done.ledger.entries for one in each.answers if one.action == "use"}
    off = {name for name in offered if requires[name].get("module") != "secret"}
    routes = {name for name, each in requires.items() if each.get("module") == "route" and "optional" in each}
    return found + sorted(off ^ routes)


def lost_ports(parts: Json, project: Project, done: ModuleDraft) -> list[str]:
    """Return the official parser's ports of imported services that are neither published nor reported."""
    names, lost = container_names(project.services), []
    for part in project.services.keys() - {each.about for each in done.ledger.with_outcome(Disposition.LEFT)}:
        published = done.module["containers"].get(names[part], {}).get("publish", ())
        there = {
            f"{port['listens']}/{protocol}"
            for port in map(done.module["requires"].get, published)
            for protocol in port.get("protocol", "tcp").split("+")
        }
        told = " ".join(each.message for each in done.ledger.entries if each.about == f"{part}.ports")
        for first, last, protocol in re.findall(r"([0-9]+)(?:-([0-9]+))?/([a-z]+)", told):
            there |= {f"{each}/{protocol}" for each in range(int(first), int(last or first) + 1)}
        ports = {f"{target}/{protocol}" for _, _, target, protocol in parts[part]["ports"]}
        lost += [f"{part} {each}" for each in sorted(ports - there)]
    return lost


def lost_mounts(parts: Json, project: Project, done: ModuleDraft) -> list[str]:
    """Return the official parser's mounts that are missing or became writable without a report."""
    names, lost, left = container_names(project.services), [], done.ledger.with_outcome(Disposition.LEFT)
    services = {**done.module["containers"], **done.module.get("jobs", {})}
    for part in (each for each in project.services if names[each] in services):
        service = services[names[part]]
        lines = {each.at for each in left if each.about == f"{part}.volumes"}
        said = {each.rstrip("/"): value for each, value in project.services[part].under("volumes").items()}
        there = {path.rstrip("/"): how for path, how in service.get("mounts", {}).items()}
        others = [f"{path}/" for key in ("files", "tmpfs") for path in service.get(key, ())]
        for _, source, target, mode in parts[part]["mounts"]:
            path = target.rstrip("/")
            is_clock = (path in CLOCK or source.endswith(CLOCK)) and "TZ" in service.get("env", ())
            is_mounted = path in there and (mode == "rw" or "read-only" in there[path])
            is_there = is_mounted or is_clock or any(each.startswith(f"{path}/") for each in others)
            if not is_there and not (path in said and said[path].at in lines):
                lost.append(f"{part} {target}")
    return lost


def lost_settings(parts: Json, project: Project, done: ModuleDraft) -> list[str]:
    """Return the official parser's images, variables and commands that are missing without a report. A
    database may have become a requirement."""
    module = read("module.yaml", format_document(done.module))[0]
    jobs = {re.sub(r"^step-[0-9]+-", "", name): each for name, each in module.get("jobs", {}).items()}
    services, names = {**module["containers"], **jobs}, container_names(project.services)
    listed = {each.about for each in done.ledger.entries if each.outcome is not Disposition.TAKEN}
    gone = {each.about for each in done.ledger.with_outcome(Disposition.LEFT)} | {
        each.about
        for each in done.ledger.with_outcome(Disposition.TAKEN)
        if (found := re.match(r"`(.+)`: the mesh provides", each.message)) and found[1] in module["requires"]
    }
    unset = {
        each.about
        for each in done.ledger.with_outcome(Disposition.ASKS)
        if "so it stays unset" in each.message
    }
    lost = []
    for part in project.services:
        said, service = parts[part], services.get(names[part])
        if service is None:
            lost += [] if part in gone else [part]
            continue
        there = variables(service) | {name for name in unset if said["environment"].get(name) == ""}
        has = {f"environment.{name}": name in there for name in said["environment"]}
        image = re.escape(said["image"].partition("@")[0])
        pinned = rf"(docker\.io/(library/)?)?{image}(:latest)?@sha256:\w+"
        has["image"] = bool(re.fullmatch(pinned, service["image"]))
        for key in ("command", "entrypoint"):
            has[key] = not said[key] or commands_match(service.get(key, []), said[key])
        lost += [f"{part}.{key}" for key in has if not has[key] and f"{part}.{key}" not in listed]
    return lost


def variables(service: Json) -> set[str]:
    """Return a container's variable names, including file variables and optional secrets."""
    blocks = [service, *service.get("when", {}).values()]
    blocks += [each["env-file"] for each in blocks if "env-file" in each]
    names = {name for each in blocks for name in each.get("env", ())}
    return names | {re.sub(r"^FILE__|__?FILE$", "", name) for name in names}


def commands_match(words: list[str], said: list[str]) -> bool:
    """Return whether a module's command matches the original. References and variables match any text."""
    pieces = (re.split(r"""["']?\$\{[^}]*\}["']?""", each.replace("$$", "$")) for each in words)
    patterns = [".*".join(map(re.escape, each)) for each in pieces]
    return len(words) == len(said) and all(map(partial(re.fullmatch, flags=re.DOTALL), patterns, said))


def open_refusals(there: Checkout, name: str, done: ModuleDraft) -> list[Refusal]:
    """Return the refusals that remain after supplying values, paths, grants and external secrets."""
    files = {f"modules/{name}/module.yaml": format_document(done.module)}
    files |= {f"modules/{name}/{path}": blob for path, blob in done.files.items()}
    said: dict[str, Json] = {key: dict(values) for key, values in done.assignment.items()}
    while True:
        blob = b""
        for key, value in said.items():
            blob = put(blob, [key], value)
        _, refusals = there.with_files({**files, f"assignments/athens/{name}.yaml": blob}).resolve()
        rest = [each for each in refusals if each.code is not Code.HANDED_MISSING]
        if not sum(_apply_answer(said, name, each) for each in rest):
            return rest


def lint_refusals(there: Checkout, name: str, done: ModuleDraft) -> list[str]:
    """Return the reasons for which CI's lint would reject the module, if `import` writes one."""
    if not done.module["containers"] and "jobs" not in done.module:
        return []
    files = {
        path: blob for path, blob in there.files.items() if not path.startswith(("modules/", "assignments/"))
    }
    files |= {f"modules/{name}/{path}": blob for path, blob in initial_files(done).items()}
    return [f"{each.code.value}: {each.message}" for each in downgrade_inherited(lint(files), files).refusals]


def _apply_answer(said: dict[str, Json], name: str, refusal: Refusal) -> bool:
    """Apply the answer that a user would give to `refusal`, and return whether there is one."""
    key = refusal.subject.rpartition(f"{name}@athens.")[2]
    if refusal.code is Code.GRANT_MISSING:
        grants = said.setdefault("grants", [])
        grants += sorted(set(re.findall(r"needs `([^`]+)`", refusal.message)) - set(grants))
        return True
    if (
        refusal.code is not Code.VALUE_MISSING
        or key in said.get("values", {})
        or key in said.get("place", {})
        or re.search(r"(^|-)p?[ug]id$", key)  # a tool can know these
    ):
        return False
    if "has no path on" in refusal.message:
        said.setdefault("place", {})[key] = f"/mnt/{key}"
    else:
        said.setdefault("values", {})[key] = f"{key.replace('.', '-')}.{name}.example.net"
    return True


def misdirected_routes(done: ModuleDraft, ports: frozenset[tuple[str, str]]) -> list[str]:
    """Return the routes that target none of their service's `ports` and have no question about the port."""
    requires, found = done.module["requires"], []
    ways = [each.get("upstream") for each in requires.values()]
    asked = " ".join(
        each.message for each in done.ledger.with_outcome(Disposition.ASKS) if "address" not in each.about
    )
    for name, container in done.module["containers"].items():
        right = {port for part, port in ports if to_module_name(part) == name}
        for each in container.get("publish", ()):
            port = str(requires[each]["listens"])
            if (
                right
                and f"${{{each}:address}}" in ways
                and port not in {*right, *re.findall("[0-9]+", asked)}
            ):
                found.append(f"{name} {port}, not {right}")
    return found


def leaked_secrets(project: Project, done: ModuleDraft, known: frozenset[str] = frozenset()) -> list[str]:
    """Return the secrets that appear in a written file, the assignment or the ledger.

    Secrets are the `known` values, values of variables named like a secret, and passwords in URLs. A short
    value or plain word may also be the application's name, so it counts only in its original context.
    """
    text = b"\n".join(initial_files(done).values()).decode() + f"\n{done.assignment}\n{done.ledger}"
    places = dict.fromkeys((each, re.escape(each)) for each in known if len(each) > 5)
    for part in our_services(project).values():
        for name, value in part["environment"].items():
            for each in re.findall(r"://[^/:@\s]*:([^/@\s]+)@", value):
                places[each, f":{re.escape(each)}@"] = None
            if SECRET_NAME.search(name) and not NO_SECRET.fullmatch(value):
                places[value, rf"\b{re.escape(name)}: ['\"]?{re.escape(value)}"] = None
    return [
        value
        for value, place in places
        if value in text and ((len(value) > 5 and not value.isalpha()) or re.search(place, text))
    ]


def load_labels() -> dict[str, set[str]]:
    """Map each file to the containers labelled as possibly public."""
    rows = (line.split() for line in LABELS.read_text().splitlines() if not line.startswith("#"))
    return {name: set(map(to_module_name, parts)) for name, *parts in rows}


def test_application_templates_become_modules_that_resolve(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, there = tmp_path_factory.mktemp("composefile"), mesh()
    counted: Counter[str] = Counter()
    refused, told, wrong = [], [], []
    for source in sorted(each for each in shared("templates").iterdir() if each.is_dir()):
        found = write_template(source, folder / source.name)
        monkeypatch.chdir(found.folder)
        project = load([Path("compose.yaml")])
        name = f"a-{to_module_name(source.name)}"
        done = draft_module(project, name, there.mesh, images=AnyImageRegistry())
        assert unreported_keys(project, done) + false_entries(done) == []
        counted["all"] += 1
        counted["whole"] += has_all_services(project, done)
        rest = open_refusals(there, name, done)
        counted["resolve"] += has_all_services(project, done) and not rest
        refused += [f"{source.name}: {each.code.value} {each.subject}" for each in rest]
        if found.public:
            counted["public"] += 1
            counted["found"] += bool(
                routed_containers(done) & {to_module_name(each) for each in found.public}
            )
        told += [source.name] if done.leaked_secret_at or leaked_secrets(project, done, found.secrets) else []
        wrong += [f"{source.name}: {each}" for each in misdirected_routes(done, found.ports)]
    assert not told and not wrong, wrong
    assert counted["whole"] >= 0.95 * counted["all"]
    assert counted["resolve"] >= 0.85 * counted["all"], refused
    assert counted["found"] >= 0.95 * counted["public"]
    assert counted["all"] == 250
    assert_documented(SENTENCE, counted)


@pytest.mark.real
def test_compose_files_of_projects_become_modules_that_resolve(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only files that the official parser accepts count, since many need files from their repository."""
    require(PROGRAM, "no docker-compose (conda-forge has it)")
    folder, there = tmp_path_factory.mktemp("composefile"), mesh()
    counted: Counter[str] = Counter()
    refused, partly, missed, labels = [], [], [], load_labels()
    for source in sorted(shared("compose").glob("*.y*ml")):
        (folder / source.stem).mkdir()
        monkeypatch.chdir(folder / source.stem)
        Path("compose.yaml").write_bytes(source.read_bytes())
        project = load([Path("compose.yaml")])
        name = f"a-{to_module_name(source.stem)}"
        done = draft_module(project, name, there.mesh, images=AnyImageRegistry())
        assert unreported_keys(project, done) + false_entries(done) == []
        assert not done.leaked_secret_at and not leaked_secrets(project, done), source.name
        rest = open_refusals(there, name, done)
        refused += [f"{source.name}: {each.code.value} {each.subject}: {each.message}" for each in rest]
        counted["all"] += 1
        try:
            parts = official_services(Path.cwd(), ["compose.yaml"])
        except OfficialParserError:
            continue
        counted["taken"] += 1
        if built := {part: {"image": "a/pushed:1"} for part, each in parts.items() if not each["image"]}:
            counted["built"] += 1
            # Only the user knows where a built image is pushed, and the ledger asks for its name.
            Path("pushed.yaml").write_bytes(put(b"", ["services"], built))
            project = load([Path("compose.yaml"), Path("pushed.yaml")])
            done = draft_module(project, name, there.mesh, images=AnyImageRegistry())
            rest = open_refusals(there, name, done)
            refused += [f"{source.name}: {each.code.value} {each.subject}: {each.message}" for each in rest]
        counted["whole"] += has_all_services(project, done)
        counted["resolve"] += has_all_services(project, done) and not rest
        partly += [] if has_all_services(project, done) else [source.name]
        # A disabled route counts too.
        right, ways = labels.pop(source.stem), routed_containers(done)
        is_found, kind = ways <= right and bool(ways) == bool(right), "one" if right else "none"
        counted.update({kind: 1, "found": is_found, f"found_{kind}": is_found})
        missed += [] if is_found else [source.stem]
    assert counted["whole"] >= 0.95 * counted["taken"], partly
    assert missed == MISSED and not labels and counted["found"] >= 0.95 * counted["taken"]
    assert refused == []
    assert_documented(OF_PROJECTS, counted)
    assert_documented(OF_ROUTES, counted)


def write_projects(folder: Path) -> list[Path]:
    """Write each template and Compose file into a directory of its own, and return the directories."""
    projects = []
    for source in sorted(each for each in shared("templates").iterdir() if each.is_dir()):
        projects.append(write_template(source, folder / source.name).folder)
    for source in sorted(shared("compose").glob("*.y*ml")):
        projects.append(folder / f"of-{source.stem}")
        projects[-1].mkdir()
        (projects[-1] / "compose.yaml").write_bytes(source.read_bytes())
    return projects


def test_imported_modules_pass_the_lint(tmp_path_factory: pytest.TempPathFactory) -> None:
    projects, there, refused = write_projects(tmp_path_factory.mktemp("composefile")), mesh(), []
    for each in projects[::STRIDE]:
        done = draft_module(load([each / "compose.yaml"]), "app", there.mesh, images=AnyImageRegistry())
        refused += [f"{each}: {one}" for one in lint_refusals(there, "app", done)]
    assert not refused, "\n".join(refused)
    assert len(projects) > 300


@pytest.mark.real
def test_each_file_is_read_as_the_official_parser_reads_it(tmp_path_factory):
    """Compare images, variables, mounts, ports and commands; each must be imported or reported."""
    require(PROGRAM, "no docker-compose (conda-forge has it)")
    folder = tmp_path_factory.mktemp("composefile")
    projects = write_projects(folder)
    compared, lost, there = 0, [], mesh().mesh
    for each in projects[::STRIDE]:
        with suppress(OfficialParserError):
            parts, project = official_services(each, ["compose.yaml"]), load([each / "compose.yaml"])
            assert parts == our_services(project), each.name
            done = draft_module(project, "app", there, images=AnyImageRegistry())
            # One entry reports a replaced proxy with all of its settings.
            project = remove_docker_proxies(project, None, Ledger())
            parts = {name: parts[name] for name in project.services}
            for missing in (lost_ports, lost_mounts, lost_settings):
                lost += [f"{each.name}: {one}" for one in missing(parts, project, done)]
            compared += 1
    assert not lost, "\n".join(lost)
    assert compared > 300 // STRIDE
