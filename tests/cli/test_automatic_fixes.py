"""A script can fix a commit using only the output of `check --format json`."""

import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from jsonschema import Draft202012Validator

from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import sort_refusals
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml.document import read
from gitmesh.report.refusals.json import refused_result
from tests.cases.support import HERE, REFUSED, mesh_files, record_of
from tests.cli.commands.test_edits_after_rename import deploy
from tests.cli.mesh_setup import apply_edit, gitmesh
from tests.real import PROJECT
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.rule("B10")]

SCHEMA = Draft202012Validator(json.loads((PROJECT / "schemas/refusals.json").read_text()))
FORMAT_EXAMPLES = {"hostname": "new.example.org", "email": "new@example.org"}
TEXTS = ("word", "word:80", "age1" + "q" * 58)


def check():
    parsed = json.loads(gitmesh("check", "--format", "json").stdout)
    SCHEMA.validate(parsed)
    return parsed["refusals"]


def example_value(schema):
    given = (schema.get("maximum"), schema.get("minimum"), FORMAT_EXAMPLES.get(schema.get("format")))
    values = (*given, *schema.get("examples", ()), *schema.get("enum", ()), *TEXTS)
    return next(each for each in values if each is not None and Draft202012Validator(schema).is_valid(each))


def fill_placeholders(text, answer):
    for word, schema in answer["placeholders"].items():
        text = text.replace(word, str(example_value(schema)))
    return text


def apply_fix(answer):
    for edit in answer["edits"]:
        file = Path(edit["file"])
        file.write_bytes(
            apply_edit(file.read_bytes(), edit | {"text": fill_placeholders(edit["text"], answer)})
        )
    command = fill_placeholders(answer["command"] or "", answer)
    if command.startswith("gitmesh "):
        assert gitmesh(*shlex.split(command)[1:]).exit_code == 0
    elif command:
        subprocess.run(["sh", "-c", command], check=True)


def fix_all():
    """Apply the first automatic fix that has no cost, until the mesh resolves."""
    for _ in range(4):
        answers = [answer for each in check() for answer in each["answers"]]
        if not answers:
            return
        apply_fix(next(each for each in answers if (each["edits"] or each["command"]) and not each["cost"]))
    pytest.fail(f"still refused: {answers}")


GITEA, NEWS = "assignments/athens/gitea.yaml", "assignments/athens/miniflux.yaml"
CADDY, STORE = "assignments/delphi/caddy.yaml", "assignments/sparta/postgres.yaml"
NEW, MODULE = "assignments/delphi/gitea.yaml", "modules/gitea/module.yaml"
NAMED = "values:\n  web.name: new.example.org\n"


@pytest.fixture(scope="module")
def deployed(tmp_path_factory):
    world = World.begin(tmp_path_factory.mktemp("mender"))
    world.write(NEWS, "values: {web.name: news.example.org}\nplace: {http: 8080}\n")
    world.edit(STORE, ["place", "data"], "/mnt/disk/postgres")
    world.edit(MODULE, ["requires", "title"], {"operator": {"type": "string"}, "default": "Git"})
    world.edit(MODULE, ["containers", "gitea", "env", "TITLE"], "${title:value}")
    deploy(world)
    return world.mesh


@pytest.fixture
def mesh(deployed, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(deployed, tmp_path / "mesh"))
    return Path.cwd()


MISTAKES = {
    # (file, original text, mistake or None to delete the file, expected text after the fix)
    "a pin misspelt": (GITEA, "postgres@sparta", "postgres@spatra", "postgres@sparta"),
    "a pin's key misspelt": (GITEA, "database", "databse", "database"),
    "a value's key misspelt": (GITEA, "web.name", "web.nmae", "web.name"),
    "an empty new assignment": (NEW, "", "", NAMED.replace("new.", "gitea.")),
    "a provider taken away": (STORE, "", None, ""),
    "a name that a new one takes": (NEW, "", NAMED.replace("new.", "news."), NAMED),
    "a name that one that runs takes": (GITEA, "git.", "news.", "new."),
    "a port placed twice": (GITEA, "pins", "place: {http: 8080}\npins", "place: {http: 65535}\npins"),
    "a node's file removed": ("nodes/sparta.yaml", "", None, ""),
    "a field misspelt": (MODULE, "database:port", "database:prot", "database:port"),
    "a module's key misspelt": (MODULE, "publish", "pubish", "publish"),
    "a value of the wrong type": (CADDY, "ops@example.org", "[4]", "new@example.org"),
    "a number unquoted": (MODULE, "'0750'", "0750", "'0750'"),
    "a number for a text": (NEW, "", f"{NAMED}  title: 17\n", f"{NAMED}  title: '17'\n"),
}


@pytest.mark.parametrize("mistake", MISTAKES)
@pytest.mark.system(except_for=["a pin misspelt"])
def test_fix_restores_intent_and_changes_nothing_else(mesh, mistake):
    path, old, wrong, right = MISTAKES[mistake]
    file = mesh / path
    text = file.read_text() if file.exists() else ""
    if wrong is None:
        file.unlink()
    else:
        file.write_text(text.replace(old, wrong))
    git(mesh, "add", "-A")
    git(mesh, "commit", "-qm", mistake)
    assert check()
    fix_all()
    # Compare parsed values, because commands convert flow mappings to block style.
    assert not check() and read(path, file.read_bytes()) == read(path, text.replace(old, right).encode())
    assert git(mesh, "status", "--porcelain", "-uall").split()[1:] == [path]


@pytest.mark.parametrize(
    "wrong",
    ["assignments/dephli/gitea.yaml", "assignments/delphi/gitae.yaml", "assignments/delphi/gitea.yml"],
)
def test_a_new_file_under_a_misspelt_name_is_moved(mesh, wrong):
    (mesh / wrong).parent.mkdir(exist_ok=True)
    (mesh / wrong).write_text(NAMED)
    fix_all()
    assert (mesh / NEW).read_text() == NAMED


def test_deployed_service_is_not_offered_new_name(mesh):
    (mesh / NEWS).write_text("place: {http: 8080}\n")
    assert "miniflux.example.org" not in json.dumps(check())


def test_renamed_module_directory_is_completed(mesh):
    file = (mesh / "modules/gitea").rename(mesh / "modules/forge") / "module.yaml"
    file.write_text(file.read_text().replace("module: gitea", "module: forge"))
    fix_all()
    assert (mesh / "assignments/athens/forge.yaml").exists() and not (mesh / "modules/gitea").exists()


@pytest.mark.parametrize("slip", [r"\1\2", r"\1sha256:\2\3", r"\1\2ABCDEF0"])
def test_malformed_digest_is_refused(mesh, slip):
    (mesh / MODULE).write_text(re.sub(r"(@sha256:)(\w{57})(\w+)", slip, (mesh / MODULE).read_text()))
    assert {(each["code"], each["answers"][0]["command"]) for each in check()} == {
        ("image-differs", "gitmesh image pin")
    }


def test_place_refuses_system_directory(mesh):
    assert "this directory would take over" in gitmesh("place", "gitea@athens", "data", "/home").output
    assert "warning" not in gitmesh("place", "gitea@athens", "data", "/home/gitea").output


def test_deployed_directory_wins_path_conflict(mesh):
    gitmesh("assign", "vaultwarden", "athens", "--place", "data=/var/lib/mesh/gitea")
    assert {each["subject"] for each in check()} == {"vaultwarden@athens.data"}


@pytest.mark.parametrize(
    ("seats", "note"), [(["mesh-controller"], "not moved automatically"), ([], "moves automatically")]
)
def test_repinning_reports_whether_data_moves(mesh, seats, note):
    (mesh / MODULE).write_text(f"{(mesh / MODULE).read_text()}seats: {json.dumps(seats)}\n")
    gitmesh("assign", "postgres", "delphi")
    assert note in gitmesh("pin", "gitea@athens", "database", "postgres@delphi").output


@pytest.mark.parametrize("name", ["modules/gitea", "gitea/gitea:1.24"])
def test_an_image_command_names_the_module_that_was_meant(mesh, name):
    assert "did you mean `gitea`?" in gitmesh("image", "update", name).output


def test_renamed_file_is_not_restored(mesh):
    (mesh / "nodes/sparta.yaml").rename(mesh / "nodes/corinth.yaml")
    assert "git restore" not in json.dumps(check())


@pytest.mark.parametrize(
    "command",
    [
        "set gitea@athens web.name VALUE",
        "set postgres@sparta cluster VALUE",
        "assign gitea sparta --set web.name=VALUE",
        "assign redis NODE",
        "place gitea@athens http NUMBER",
        "place gitea@athens data PATH",
        "move gitea NAME",
        "node rename sparta NAME",
        "hand NAME",
        "catalogue vendor shop REMOTE@COMMIT",
    ],
)
def test_no_placeholder_passes_as_a_value(mesh, command):
    assert gitmesh(*command.split()).exit_code == 2
    assert not git(mesh, "status", "--porcelain")


def test_the_placeholder_of_an_edit_passes_only_once_it_is_filled(mesh):
    (mesh / "assignments/sparta/gitea.yaml").write_text(NAMED)
    apply_fix(check()[0]["answers"][0] | {"placeholders": {}})
    assert check()[0]["code"] == "schema"
    git(mesh, "restore", "nodes")
    fix_all()
    assert "public: 'new.example.org'" in (mesh / "nodes/sparta.yaml").read_text()


def test_fixes_declare_their_data_cost(mesh):
    (mesh / GITEA).rename(mesh / "assignments/delphi/gitea.yaml")
    (refusal,) = check()
    assert [each["cost"] for each in refusal["answers"]] == ["needs-data-moved", "loses-data"]


def refusals(files, record):
    mesh, of_files = load(files)
    return refused_result(sort_refusals([*of_files, *resolve(mesh, record).refusals]), files)["refusals"]


DESIGN = "only who knows the software can tell what the module should say instead"
MANUAL_FIX_CASES = {
    # Case name prefix -> why no automatic fix exists. Reverting does not count as a fix.
    "cycle--one-that-waits": "which requirement it can do without is a matter of design",
    "cycle--two-that-wait": "which of them can do without the other is a matter of design",
    "cycle--what-is-asked": DESIGN,
    "key-held": "new keys are made on the machine, by whoever knows which one is the clone",
    "contract-bad--a-pattern": "any other pattern takes other values",
    "defined-twice--a-seat": "a vendored file is its author's to mend",
    "field-unread": "a literal can't be told from a word, and `unused` would let the mistake pass",
    "file-missing--a-source": "nobody else has the content of a file that git never had",
    "hosted-unusable--outbound": "only the operator knows the address range of the server",
    "no-provider--none-that-accepts": "it takes a module that is not written yet",
    "node-unknown--assigned": "the node that is likely meant has the module already, with other values",
    "provides-mismatch--accounts-by-another-adapter": DESIGN,
    "provides-mismatch--an-answer-without-a-provisioner": DESIGN,
    "reference-form--a-shell-variable": "escaped, a `${PASSWORD}` would silently become the password",
    "reference-unknown--environment-from-a-word": DESIGN,
    "reference-unknown--files-for-consumers-of-nothing": DESIGN,
    "rename-refused--a-name-that-was": "the name is in every reference, and the old one may have been meant",
    "resource-name-bad": "the provider's author chooses its names",
    "resource-name-changed": "only the operator knows whether the data was copied",
    "resource-name-held": "the provider's author chooses its names",
    "reference-unknown--a-seat": DESIGN,
    "schema--a-fifth-kind-of-provider": DESIGN,
    "schema--a-file-inside-a-mount": "the software looks for it at that path",
    "schema--an-answer-in-the-path-of-a-mount": "the software looks for it at that path",
    "schema--a-mount-in-a-job-on-the-host": "the job needs either the host or a container",
    "schema--a-quote-in-an-env-file": "the value is right, and the software has to read it in another way",
    "schema--a-value-that-its-format": "the value is right, and the software has to read it in another way",
    "secret-exposed--in-a-command": "given a file, the software would take the path for the secret",
    "secret-exposed--in-a-program": "given a file, the software would take the path for the secret",
    "serves-placeholder--one-path": "the software has to find each consumer's file",
    "serves-placeholder--outside-serves": "it may mean the module itself, or stand in the wrong place",
    "yaml-syntax--a-bracket-left-open": "where it is closed decides what the file means",
}


def load_case(name):
    return mesh_files(HERE / "refused" / name), record_of(HERE / "refused" / name)


def has_automatic_fix(refusal):
    return any(each["edits"] or each["command"] for each in refusal["answers"])


@pytest.mark.system
def test_every_refusal_has_automatic_fix_or_exemption():
    unanswered = [name for name in REFUSED if not all(map(has_automatic_fix, refusals(*load_case(name))))]
    assert unanswered == [name for name in REFUSED if name.startswith(tuple(MANUAL_FIX_CASES))]
    assert all(any(name.startswith(each) for name in unanswered) for each in MANUAL_FIX_CASES)


@pytest.mark.system
def test_placeholders_of_commands_are_separate_words():
    """Scripts split a command at spaces, and at the `@` in NAME@NODE."""
    answers = [each for name in REFUSED for found in refusals(*load_case(name)) for each in found["answers"]]
    commands = [each for each in answers if each["command"] and each["placeholders"]]
    assert any("VALUE" in each["placeholders"] for each in commands)
    for each in commands:
        assert each["placeholders"].keys() <= set(re.split("[ @]", each["command"])), each


@pytest.mark.parametrize("value", ["two words", "a=b", "-v", ""])
@pytest.mark.parametrize("by_word", [True, False])
def test_placeholder_is_replaced_as_a_word_or_as_text(mesh, value, by_word):
    image = f"docker.io/example/notes:1@sha256:{'0' * 64}"
    module = "module: notes\nrequires: {title: {operator: {type: string}}}\n"
    module += f"containers: {{app: {{image: '{image}', env: {{TITLE: '${{title:value}}'}}}}}}\n"
    (mesh / "modules/notes").mkdir()
    (mesh / "modules/notes/module.yaml").write_text(module)
    (assignment := mesh / "assignments/athens/notes.yaml").touch()
    command = check()[0]["answers"][0]["command"]
    if by_word:
        words = [value if each == "VALUE" else each for each in shlex.split(command)]
    else:
        words = shlex.split(command.replace("VALUE", shlex.quote(value)))
    assert gitmesh(*words[1:]).exit_code == 0
    assert read("", assignment.read_bytes())[0]["values"] == {"title": value}


def files_after_fix(files, answer, fill=fill_placeholders):
    mended = dict(files)
    for edit in answer["edits"]:
        mended[edit["file"]] = apply_edit(mended[edit["file"]], edit | {"text": fill(edit["text"], answer)})
    return mended


@pytest.mark.system
def test_suggested_edits_fix_their_refusal():
    followed = 0
    for name in REFUSED:
        files, record = load_case(name)
        first = refusals(files, record)[0]
        for answer in (each for each in first["answers"] if each["edits"]):
            left = [
                (each["message"], each["at"]) for each in refusals(files_after_fix(files, answer), record)
            ]
            assert (first["message"], first["at"]) not in left and answer["command"] is None, name
            if answer["placeholders"]:
                assert not left, f"{name}: filled, it resolves"
                assert refusals(files_after_fix(files, answer, lambda text, _: text), record), (
                    f"{name}: unfilled"
                )
            followed += 1
    assert followed >= 85


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("host-path-exposed--a-location-in-the-environment", "DATA: '/data'"),
        ("host-path-exposed--a-location-in-a-job-in-a-container", "{DATA: '/data'}"),
        ("yaml-duplicate-key--values-twice", "values: {web.name: app.example.org}\n"),
        ("yaml-feature--an-anchor", "values: {web.name: app.example.org}\n"),
        ("yaml-syntax--quotes-from-a-chat", 'values: {web.name: "app.example.org"}\n'),
    ],
)
def test_suggested_edit_has_expected_text(name, line):
    files, record = load_case(name)
    (refusal,) = refusals(files, record)
    mended = files_after_fix(files, refusal["answers"][0])
    assert line in mended[refusal["at"]["file"]].decode() and not refusals(mended, record)


@pytest.mark.parametrize("written", ["0 3 * * *", '"0 3 * * *"', "|-\n      0 3 * * *"])
def test_string_placeholder_is_single_quoted(written):
    files, path = mesh_files(HERE / "base"), "modules/app/module.yaml"
    files[path] += f"jobs:\n  tidy:\n    at: {written}\n    in: app\n    command: [app]\n".encode()
    (answer,) = refusals(files, Record())[0]["answers"]
    assert not refusals(
        files_after_fix(files, answer, lambda text, _: text.replace("${VALUE}", "*:0/5")), Record()
    )


def test_exposed_secret_fix_keeps_variable_and_has_cost():
    files, record = load_case("secret-exposed--in-the-environment")
    (answer,) = (each for each in refusals(files, record)[0]["answers"] if each["edits"])
    container = read("", files_after_fix(files, answer)["modules/app/module.yaml"])[0]["containers"]["app"]
    assert container["env-file"]["env"] == {"KEY": "${key:value}"} and "KEY" not in container["env"]
    assert answer["cost"] == "widens-access"


@pytest.mark.parametrize(
    ("path", "old", "new"),
    [
        (
            "modules/app/module.yaml",
            "{/data: data}",
            "{/a: data, /b: data}\n    command: ['${data:location}']",
        ),
        ("modules/app/module.yaml", "${workers:value}", "${settings:threads}"),
        ("assignments/athens/app.yaml", "app.example.org", "“app\\new”"),
        ("assignments/athens/app.yaml", "app.example.org}", "&a app.example.org}\nas: *a"),
        ("assignments/athens/app.yaml", "app.example.org", "a.org, web.name: b.org"),
    ],
)
def test_ambiguous_mistake_gets_no_edit(path, old, new):
    files = mesh_files(HERE / "base")
    found = refusals(files | {path: files[path].replace(old.encode(), new.encode())}, Record())
    assert found and not any(answer["edits"] for each in found for answer in each["answers"])


@pytest.mark.parametrize("commit", [False, True])
@pytest.mark.parametrize(
    ("path", "old", "new"),
    [
        (MODULE, "${database:port}", "${PORT}"),
        (MODULE, "{module: postgres-database", "{extensions: [vchord], module: postgres-database"),
        (NEWS, "8080}", "8080"),
    ],
)
def test_unfixable_change_can_be_discarded(mesh, path, old, new, commit):
    text, other = (mesh / path).read_text(), (mesh / CADDY).read_text() + "# stays\n"
    (mesh / path).write_text(text.replace(old, new))
    (mesh / CADDY).write_text(other)
    if commit:
        git(mesh, "commit", "-qam", "a mistake")
    assert "git restore" not in gitmesh("check").stdout
    back = check()[0]["answers"][-1]
    assert back["cost"] == "discards-text"
    apply_fix(back)
    assert not check() and ((mesh / path).read_text(), (mesh / CADDY).read_text()) == (text, other)


def test_deleted_module_file_is_restored(mesh):
    module = mesh / "modules/spare"
    module.mkdir()
    text = (HERE / "refused/file-missing--a-source-beside-the-module/modules/app/module.yaml").read_text()
    (module / "module.yaml").write_text(text.replace("module: app", "module: spare"))
    (module / "app.conf").write_text("kept")
    git(mesh, "add", "-A")
    git(mesh, "commit", "-qm", "a module")
    (module / "app.conf").unlink()
    fix_all()
    assert (module / "app.conf").read_text() == "kept"


@pytest.mark.parametrize(
    ("text", "right"),
    [
        ("\ufeffvalus: {web.name: a.org}\r\n", "values: {web.name: a.org}\r\n"),
        ('{"values": {"web.name": "ü.org", "wokers": 2}}', '{"values": {"web.name": "ü.org", "workers": 2}}'),
        ("values: {web.name: a.org, workers: '2'}  # two", "values: {web.name: a.org, workers: 2}  # two"),
        ("values: {web.name: a.org, workers: 1, wokers: 2}", None),
    ],
)
def test_edit_preserves_layout_and_avoids_duplicate_keys(text, right):
    files = mesh_files(HERE / "base") | {"assignments/athens/app.yaml": text.encode()}
    edits = refusals(files, Record())[0]["answers"][0]["edits"]
    assert [apply_edit(text.encode(), each).decode() for each in edits] == ([right] if right else [])


@pytest.mark.parametrize("value", ["&more to come", "&Xy7pq"])
def test_a_text_that_begins_like_an_anchor_is_not_cut(value):
    files = mesh_files(HERE / "base") | {"assignments/athens/app.yaml": f"values:\n  a: {value}\n".encode()}
    assert not any(each["edits"] for each in refusals(files, Record())[0]["answers"])


def test_deleted_module_is_restored_despite_copied_file(mesh):
    shutil.copytree(mesh / "modules/miniflux", mesh / "modules/other")
    file = mesh / "modules/other/module.yaml"
    file.write_text(file.read_text().replace("module: miniflux", "module: other"))
    shutil.copy(mesh / "modules/gitea/provision.sh", file.parent)
    shutil.rmtree(mesh / "modules/gitea")
    apply_fix(check()[0]["answers"][0])
    assert not check() and (mesh / "modules/gitea/provision.sh").exists()


def test_rotating_a_service_lists_its_secrets(mesh):
    done = gitmesh("rotate", "gitea")
    assert done.exit_code == 2 and "gitea@athens.database" in done.output


def test_a_purge_of_an_assignment_names_its_orphans(tmp_path):
    world = World.begin(tmp_path)
    gitmesh("assign", "redis", "athens", "--repo", world.mesh)
    deploy(world)
    gitmesh("remove", "gitea@athens", "--repo", world.mesh)
    deploy(world)
    assert "o2 (gitea@athens.data)" in gitmesh("purge", "gitea@athens", "--repo", world.mesh).output
