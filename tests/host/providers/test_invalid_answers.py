"""A provider's invalid answer is its own failure, and is replaced once its program is fixed (B12)."""

from __future__ import annotations

import json
from contextlib import contextmanager
from pathlib import Path

import jsonschema
import pytest
from msgspec.structs import replace

from gitmesh.assets import asset
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import encode_document
from gitmesh.core.model.record import Record
from gitmesh.core.model.rotation import Phase
from gitmesh.core.resolve.resolver import resolve
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import SecretValue
from gitmesh.host.node.outbox import Outbox, SentDocument, mailbox_ref
from gitmesh.host.providers.provision import PreviousProvision, provide
from gitmesh.host.pull.reporting.node_documents import answers_by_node, last_answers
from gitmesh.host.runtimes.container_exec import ContainerShell
from gitmesh.repo.load.commit import load
from gitmesh.trust.secret import Secret
from tests.authoring.guide import documented_examples
from tests.host.sample_declaration import with_assignment
from tests.template import template

DESK, VALID, TOKEN = "desk@sparta", "0123456789abcdef", "0" * 24
OTHER = "f" * 16
REUSE = f'cp "$2/answered/id" "$2/answer/id" || echo {VALID} > "$2/answer/id"'
FAULTS = [
    ('echo nonsense > "$2/answer/id"', "`id`"),
    (f'echo {VALID} | tee "$2/answer/id" > "$2/answer/extra"', "`extra`"),
    ("true", "`id`"),
]


def declare(is_old=False, *, node="athens", issues=False, reads=True, fixed=False, narrow=False, pair=False):
    """Return the declaration of sparta, where the guide's `desk` serves `notes` on `node`."""
    (files,) = (
        each for each in documented_examples("how-to/providers.md") if b"desk" in b"".join(each.values())
    )
    edits = {b"by: vault": b"by: provider", b"[id]": b"[id, token]"} if issues else {}
    if fixed:
        edits[b"set -eu"] = b"set -eu # fixed"
    if narrow:
        edits[b"{module: ticket}"] = b"{module: ticket, narrow: {id: {enum: [%b]}}}" % OTHER.encode()
    if pair:
        edits |= {b"[id]": b"[id, space]", b", space: '${consumer:as}'": b""}
    for old, new in (edits | ({} if reads else {b"${tickets:id}": b"none"})).items():
        files = {path: blob.replace(old, new) for path, blob in files.items()}
    mesh, _ = load(template() | files | {f"assignments/{node}/notes.yaml": b""})
    declaration = build_declarations(resolve(mesh, Record()))["sparta"]
    if is_old:  # before 0.5.0, a provider was not told the schemas
        provides = declaration.assignments[DESK].provides
        unaware = {
            name: replace(each, consumers=tuple(replace(one, answer_schemas={}) for one in each.consumers))
            for name, each in provides.items()
        }
        return with_assignment(declaration, DESK, provides=unaware)
    return declaration


class DeskNode:
    """The provider's node, which keeps its outbox and records between pulls."""

    def __init__(self, folder: Path, *, issues=False):
        self.folder, self.issues, self.outbox, self.before = folder, issues, Outbox(), PreviousProvision()
        self.token = None if issues else SecretValue("a", 1, Secret(TOKEN))

    @contextmanager
    def enter(self, _assignment, _container):
        with RootDir(Path("/")) as root:
            yield ContainerShell(root, ("sh", "-c", self.program), memory=str(self.folder))

    def pull(self, declaration, ensure):
        issue = f'echo {TOKEN} > "$2/answer/token"' if self.issues else "true"
        log = f'echo "$1" $(ls "$2/answered" 2>/dev/null) >> {self.folder}/calls'
        self.program = f'{log}; [ "$1" = ensure ] || exit 0; {issue}; {ensure}'
        (self.folder / "calls").write_text("")
        (consumer,) = declaration.assignments[DESK].provides["ticket"].consumers
        applying = {f"{DESK}.admin": SecretValue("a", 1, Secret("GMCANARY"))}
        applying |= {consumer.to: self.token} if self.token else {}
        result = provide(
            declaration, {DESK}, applying, before=self.before, to_vault=lambda *_: "sealed", enter=self.enter
        )
        if (confirm := result.confirms.get(consumer.to)) and confirm.issued:
            self.token = SecretValue(confirm.slot, confirm.version, Secret(TOKEN))
        sent = {
            f"{mailbox_ref('answers', 'sparta')}/{node}": SentDocument(said=said)
            for node, said in answers_by_node("sparta", declaration, result, self.outbox).items()
        }
        self.outbox = Outbox({**self.outbox.refs, **sent})
        published = last_answers(self.outbox, "sparta")
        self.before = PreviousProvision(result.confirms, published, {**self.before.served, **result.served})
        self.calls = (self.folder / "calls").read_text().splitlines()
        self.confirm = result.confirms.get(consumer.to)
        (self.record,) = self.before.served.values()
        return result.failed, published.get(consumer.to)


@pytest.mark.parametrize("issues", [False, True], ids=["generated", "issued"])
@pytest.mark.parametrize("is_stored", [False, True], ids=["new", "stored"])
def test_invalid_answer_fails_the_provider_until_it_is_fixed(tmp_path, is_stored, issues):
    old, new = declare(is_old=True, issues=issues), declare(issues=issues)
    fixed = declare(issues=issues, fixed=True)
    for fault, field in FAULTS:
        node = DeskNode(tmp_path, issues=issues)
        if is_stored:
            assert node.pull(old, fault)[0] == []
        for _ in range(2):
            [(subject, why)], published = node.pull(new, fault)
            assert subject == DESK and field in why and "nonsense" not in why and published is None
        assert node.pull(fixed, REUSE) == ([], {"id": VALID})
        assert node.pull(fixed, "exit 1") == ([], {"id": VALID})


def test_a_stored_invalid_answer_is_not_given_to_the_fixed_program(tmp_path):
    node = DeskNode(tmp_path)
    assert node.pull(declare(is_old=True), FAULTS[0][0]) == ([], {"id": "nonsense"})
    assert node.pull(declare(), REUSE) == ([], {"id": VALID})


def test_the_new_format_does_not_provision_again(tmp_path):
    node, old, new = DeskNode(tmp_path), declare(is_old=True), declare()
    assert "answer-schemas" not in json.dumps(encode_document(old))
    jsonschema.validate(encode_document(new), json.loads((asset("schemas") / "declaration.json").read_text()))
    node.pull(old, REUSE)
    assert node.pull(new, "exit 1") == ([], {"id": VALID})


def test_released_formats_validate_answers_for_local_consumers(tmp_path):
    failed, _ = DeskNode(tmp_path).pull(declare(is_old=True, node="sparta"), FAULTS[0][0])
    assert [subject for subject, _ in failed] == [DESK]


def test_an_answer_that_nobody_reads_is_not_validated(tmp_path):
    assert DeskNode(tmp_path).pull(declare(reads=False), FAULTS[0][0])[0] == []


@pytest.mark.parametrize("answer", ['"u\\u0308"', '"\\ud800"', "1.5", "NaN", str(2**53), "[" * 63 + "]" * 63])
@pytest.mark.parametrize("is_old", [True, False])
def test_an_answer_that_cannot_be_signed_fails_only_its_provider(tmp_path, is_old, answer):
    node = DeskNode(tmp_path)
    failed, published = node.pull(declare(is_old), f"""printf %s '{answer}' > "$2/answer/id.json" """)
    assert [subject for subject, _ in failed] == [DESK] and published is None
    assert node.pull(declare(is_old, fixed=True), REUSE) == ([], {"id": VALID})


def narrowed_node(folder):
    """Return a node whose issued secret is in use, and whose answer a new `narrow` has rejected."""
    node, narrowed = DeskNode(folder, issues=True), declare(issues=True, narrow=True)
    node.pull(declare(issues=True), REUSE)
    for _ in range(3):
        [(subject, why)], published = node.pull(narrowed, REUSE)
        assert subject == DESK and "`id`" in why and VALID not in why and published is None
        assert node.calls == ["confirm id"] and node.confirm.applied
    return node


def test_a_new_narrow_keeps_an_issued_secret_and_can_be_removed(tmp_path):
    assert narrowed_node(tmp_path).pull(declare(issues=True), "true") == ([], {"id": VALID})


def test_a_changed_provisioner_issues_once_and_the_secret_reaches_the_vault(tmp_path):
    node, changed = narrowed_node(tmp_path), declare(issues=True, narrow=True, fixed=True)
    token = node.token
    assert node.pull(changed, REUSE)[0] and node.confirm.issued and node.confirm.version == 2
    delivered, node.token = node.token, token
    assert node.pull(changed, REUSE)[0] and node.confirm.issued and node.calls == []
    node.token = delivered
    assert node.pull(changed, REUSE)[0] and node.confirm.applied and "ensure" not in node.calls


@pytest.mark.parametrize(("answer", "expected"), [(VALID, None), (OTHER, {"id": OTHER})])
def test_a_rotation_asks_again_and_always_delivers_its_secret(tmp_path, answer, expected):
    node = narrowed_node(tmp_path)
    node.token = SecretValue("b", 2, Secret(""), phase=Phase.ENSURE, beside=node.token)
    _, published = node.pull(declare(issues=True, narrow=True), f'echo {answer} > "$2/answer/id"')
    assert published == expected and node.confirm.issued


def test_a_rejected_resource_id_stays_stored_for_the_purge(tmp_path):
    node, narrowed = DeskNode(tmp_path), declare(narrow=True)
    node.pull(declare(), REUSE)
    for _ in range(2):
        assert node.pull(narrowed, REUSE)[0]
        assert node.record.answered == {"id": VALID} and node.calls[0] == "ensure"


def test_an_invalid_field_does_not_drop_the_valid_ones(tmp_path):
    node, declaration = DeskNode(tmp_path), declare(pair=True)
    assert node.pull(declaration, f'{FAULTS[0][0]}; echo first | tee "$2/answer/space" > "$2/answer/key"')[0]
    assert node.record.answered == {"space": "first"}
    reuse = f'{REUSE}; cp "$2/answered/space" "$2/answer/space"'
    assert node.pull(declaration, reuse) == ([], {"id": VALID, "space": "first"})


FIND_BY_ID = f'[ -f "$2/answered/id" ] || [ "$(cat "$2/begins")" = yes ] || exit 66; {REUSE}'


def test_a_withheld_id_is_not_reported_as_lost_data(tmp_path):
    node = DeskNode(tmp_path)
    node.pull(declare(), FIND_BY_ID)
    for _ in range(2):
        [(subject, _)], published = node.pull(declare(narrow=True), FIND_BY_ID)
        assert (subject, published) == (DESK, None) and not node.record.gone
    assert node.pull(declare(), FIND_BY_ID) == ([], {"id": VALID})


def test_a_resource_whose_first_answer_was_invalid_may_be_created_again(tmp_path):
    node = DeskNode(tmp_path)
    for _ in range(2):
        assert node.pull(declare(), FAULTS[0][0])[0]
    assert node.pull(declare(fixed=True), FIND_BY_ID) == ([], {"id": VALID})
    assert not node.record.may_create(0, moved=False)
