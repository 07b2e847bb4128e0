"""The GitHub and GitLab clients, against mocks that validate their requests."""

from __future__ import annotations

import pytest

from gitmesh.forge.base import DeployKey, Forge, ForgePlan
from gitmesh.forge.client import ForgeError
from gitmesh.forge.connect import detect_kind, open_forge
from gitmesh.forge.settings import plan_access, plan_keys, plan_protection, plan_repositories
from tests.forge.api_description import violations
from tests.forge.mock_forges import TOKEN, MockForge
from tests.forge.plans import apply, changes, missing_protections

both = pytest.mark.parametrize("kind", ["github", "gitlab"])
gitlab = pytest.mark.parametrize("kind", ["gitlab"])


def plan(origin: Forge) -> ForgePlan:
    mailbox = origin.sibling(f"{origin.name}-mailbox")
    yield from plan_repositories(origin, mailbox)
    yield from plan_access(origin, mailbox)
    for forge in (origin, mailbox):
        keys = [DeployKey(each, f"ssh-ed25519 {forge.name}.{each}", forge is mailbox) for each in "abc"]
        yield from plan_keys(forge, keys, None)
    yield from plan_protection(origin, "check", "deploy")


@pytest.fixture
def origin(mock: MockForge, kind: str) -> Forge:
    forge = open_forge(kind, f"{mock.url}/acme/mesh", TOKEN)
    apply(plan(forge))
    return forge


@pytest.mark.parametrize(
    ("kind", "path"),
    [("github", "/repos/a/b/keys"), ("forgejo", "/repos/a/b/keys"), ("gitlab", "/projects/1/deploy_keys")],
)
def test_invalid_requests_are_detected(kind: str, path: str) -> None:
    key = {"title": "a", "key": "b"}
    assert not any(violations(kind, [("POST", path, key)]))
    for request in (
        ("PUT", path, key),
        ("POST", f"{path}s", key),
        ("POST", path, {}),
        ("POST", path, {**key, "readonly": True}),
        ("GET", f"{path}?size=1", None),
    ):
        assert any(violations(kind, [request]))


@pytest.mark.parametrize(
    ("kind", "owner"),
    [("github", "acme"), ("github", "operator"), ("gitlab", "operator"), ("gitlab", "acme/platform")],
)
def test_planning_only_reads_and_applying_converges(mock: MockForge, kind: str, owner: str) -> None:
    origin = open_forge(kind, f"{mock.url}/{owner}/mesh.git", TOKEN)
    assert detect_kind(origin.url) == kind
    assert set(changes(plan(origin))) >= {"repository", "ci", "key", "protection"}
    assert {each[0] for each in mock.requests} == {"GET"}
    apply(plan(origin))
    assert changes(plan(origin)) == []
    assert "private" not in missing_protections(plan(origin))
    assert changes(origin.sibling("mesh-mailbox").plan_ci(enabled=True)) == ["ci"]
    assert apply(plan_keys(origin, [], ["c"])) == ["key"]
    assert [each.writable for each in origin.deploy_keys().values()] == [False, False]


@both
@pytest.mark.integration
@pytest.mark.system(except_for=["gitlab"])
def test_a_run_that_fails_at_any_request_can_be_resumed(mock: MockForge, origin: Forge) -> None:
    for index in range(len(mock.requests)):
        forge = origin.sibling(f"mesh{index}")
        mock.overrides = {len(mock.requests) + index: (503, b"", {})}
        with pytest.raises(ForgeError):
            apply(plan(forge))
        apply(plan(forge))
        assert changes(plan(forge)) == []


@both
def test_revoking_a_key_of_an_invisible_repository_fails(origin: Forge) -> None:
    with pytest.raises(ForgeError):
        apply(plan_keys(origin.sibling("hidden"), [], ["a"]))


def test_a_free_github_plan_is_not_confused_with_a_missing_permission(mock: MockForge, origin: Forge) -> None:
    path = f"{origin.path}/rulesets"
    mock.overrides[path] = (403, {"message": "Upgrade to GitHub Pro or make this repository public"}, {})
    assert missing_protections(plan_protection(origin, "check", "deploy")) == ["protection"] * 3
    mock.overrides[path] = (403, {"message": "Resource not accessible by personal access token"}, {})
    with pytest.raises(ForgeError):
        changes(plan(origin))


def test_github_drift_is_corrected_and_stricter_rules_are_kept(mock: MockForge, origin: Forge) -> None:
    ruleset = mock.objects[f"{origin.path}/rulesets"][0]
    reviews, checks = (each["parameters"] for each in ruleset["rules"][2:])
    reviews["required_approving_review_count"] = 2
    assert changes(plan(origin)) == []
    checks["required_status_checks"] = [{"context": "lint"}]
    ruleset.update(enforcement="disabled", bypass_actors=[{"actor_type": "OrganizationAdmin"}])
    assert apply(plan(origin)) == ["protection"]
    reviews, checks = (each["parameters"] for each in ruleset["rules"][2:])
    assert (ruleset["enforcement"], ruleset["bypass_actors"]) == ("active", [])
    assert reviews["required_approving_review_count"] == 2
    assert [each["context"] for each in checks["required_status_checks"]] == ["lint", "check"]


def test_github_lets_ci_push_deploy_after_it_replaces_the_controller(origin: Forge) -> None:
    apply(plan_protection(origin, "check", "deploy", keys_only=False))
    assert "update" not in {rule["type"] for each in origin.read_all("/rulesets") for rule in each["rules"]}


def test_github_teammates_are_invited_once(mock: MockForge, origin: Forge) -> None:
    mock.objects[f"{origin.path}/collaborators"].append({"login": "teammate"})
    mock.objects[f"{origin.path}/teams"].append({"slug": "ops"})
    assert apply(plan(origin)) == ["reader"] * 2
    assert [each[2] for each in mock.requests[-2:]] == [{"permission": "pull"}] * 2
    assert changes(plan(origin)) == []


@gitlab
def test_gitlab_guests_do_not_become_readers(mock: MockForge, origin: Forge) -> None:
    mock.objects[f"{origin.path}/members"] += [
        {"id": each, "username": "a", "access_level": each} for each in (10, 30)
    ]
    group = {"group_id": 7, "group_full_path": "ops", "group_access_level": 30}
    mock.objects[origin.path]["shared_with_groups"].append(group)
    assert apply(plan(origin)) == ["reader"] * 2
    assert mock.requests[-2][2] == {"user_id": 30, "access_level": 20}
    assert changes(plan(origin)) == []


@gitlab
def test_gitlab_drift_is_corrected_and_mergers_are_kept(mock: MockForge, origin: Forge) -> None:
    path = f"{origin.path}/protected_branches/main"
    mock.find(path).update(
        push_access_levels=[{"access_level": 40}], merge_access_levels=[{"access_level": 30}]
    )
    mock.objects[origin.path].update(merge_method="ff", allow_merge_on_skipped_pipeline=True)
    assert apply(plan(origin)) == ["check", "protection"]
    assert (mock.find(path)["push_access_level"], mock.find(path)["merge_access_level"]) == (0, 30)
    assert origin.read()["merge_method"] == "ff"


@both
def test_only_our_own_comment_is_updated(mock: MockForge, origin: Forge, kind: str) -> None:
    request = origin.open_pull_request("topic", "Add gitea")
    assert origin.pull_requests() == [request]
    for index, user in enumerate("abcc"):
        mock.user = user
        origin.upsert_comment(request.number, "marker", str(index))
    comments = origin.read_all("/issues/1/comments" if kind == "github" else "/merge_requests/1/notes")
    assert [each["body"] for each in comments] == ["marker\n0", "marker\n1", "marker\n3"]


@pytest.mark.parametrize("is_retired", [False, True])
def test_github_merges_are_found_in_both_api_versions(
    mock: MockForge, origin: Forge, is_retired: bool
) -> None:
    # While the old version lasts, the test makes the new one the default.
    mock.versions = ["2026-03-10"] if is_retired else ["2026-03-10", "2022-11-28"]
    for number in range(1, 31):
        mock.record_merge(origin.path, number, title="Change", commit=f"commit{number}", merged=number)
    mock.requests.clear()
    found = {each.number: each.commit for each in origin.merged_requests()}
    assert set(found) >= set(range(25, 31))
    assert all(commit == f"commit{number}" for number, commit in found.items())
    assert any("/events" in target for _, target, _ in mock.requests) == is_retired


@both
def test_a_status_can_be_repeated_and_is_shortened(mock: MockForge, origin: Forge) -> None:
    for state in ("pending", "pending", "failure", "success"):
        origin.set_status("abc", "gitmesh", state, "x" * 500)
    last = mock.objects[f"{origin.path}/statuses/abc"][-1]
    assert (last["state"], len(last["description"])) == ("success", 140)
