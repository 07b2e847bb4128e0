"""GitHub.com, GitHub Enterprise Cloud and GitHub Enterprise Server."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, ClassVar, Self

from gitmesh.forge.base import (
    DeployKey,
    Forge,
    ForgeChange,
    ForgePlan,
    describe_ci,
    describe_protection,
    differing_keys,
)
from gitmesh.forge.client import ForgeError, ForgeProblem

_KEEP_HISTORY: Mapping[str, Any] = {"deletion": None, "non_fast_forward": None}
_NO_REVIEW_REQUIRED = {
    "dismiss_stale_reviews_on_push": False,
    "require_code_owner_review": False,
    "require_last_push_approval": False,
    "required_approving_review_count": 0,
    "required_review_thread_resolution": False,
}
_DEPLOY_KEYS = {"actor_id": None, "actor_type": "DeployKey", "bypass_mode": "always"}
_CHECKS = "required_status_checks"
_MERGE_LOOKUPS = 8
"""How many merge commits are looked up singly. The requests must fit into a run of the controller."""


def is_github_cloud(host: str) -> bool:
    return host == "github.com" or host.endswith(".ghe.com")


class GitHub(Forge):
    kind = "github"
    token_page = "/settings/tokens"  # noqa: S105 - not a secret
    scopes = "the scopes repo and read:org (and write:public_key for --ssh-key, workflow for previews)"
    comment_access = "write access to pull requests"
    revert_steps = "press **Revert** on this pull request"
    state_names: ClassVar = {"superseded": "error"}
    merged_query: ClassVar = {"state": "closed", "base": "main", "sort": "updated", "direction": "desc"}
    job_user = "github-actions[bot]"
    # Old Enterprise servers reject later versions, which also need more requests to find merge commits.
    version_header: ClassVar = {"X-GitHub-Api-Version": "2022-11-28"}
    key_notice = (
        "keep this token: if it is deleted or revoked, GitHub also deletes the nodes' deploy keys; "
        "to restore them, run `gitmesh forge setup`"
    )

    @property
    def api_url(self) -> str:
        host = self.server.partition("://")[2]
        return f"https://api.{host}" if is_github_cloud(host) else f"{self.server}/api/v3"

    def merge_commit(self, request: Any, rank: int) -> str | None:
        if (listed := super().merge_commit(request, rank)) or rank >= _MERGE_LOOKUPS:
            return listed
        # From version 2026-03-10, only the event has it. Listing all events would need access to issues.
        events = self.read_all(f"/issues/{request['number']}/events")
        return next((each["commit_id"] for each in events if each["event"] == "merged"), None)

    def plan_ci(self, enabled: bool) -> ForgePlan:
        return self.plan_values(
            "ci", describe_ci(enabled), ("PUT", "/actions/permissions"), {"enabled": enabled}
        )

    def plan_main_protection(self, check: str, pusher: str | None) -> ForgePlan:
        yield from self.plan_values(
            "default-branch", "make main the default branch", ("PATCH", ""), {"default_branch": "main"}
        )
        if self.awaits_creation:
            yield self.lacks("plan", "branches of a private repository can be protected only on a paid plan")
        checks = {"strict_required_status_checks_policy": not pusher, _CHECKS: [{"context": check}]}
        rules = {**_KEEP_HISTORY, "pull_request": _NO_REVIEW_REQUIRED, _CHECKS: checks}
        bypass = []
        if pusher:
            account = self.api.request("GET", f"/users/{pusher}")
            bypass.append({"actor_id": account["id"], "actor_type": "User", "bypass_mode": "always"})
            # A bypass covers a whole ruleset, so the history rules need their own.
            yield from self._plan_ruleset("main", "force pushes and deletion", _KEEP_HISTORY, [])
        yield from self._plan_ruleset("main", "unchecked changes", rules, bypass)

    def plan_deploy_protection(self, branch: str, keys_only: bool) -> ForgePlan:
        # A bypass covers a whole ruleset, and the controller must not bypass the history rules.
        yield from self._plan_ruleset(branch, "force pushes and deletion", _KEEP_HISTORY, [])
        rules = {"update": {"update_allows_fetch_and_merge": False}} if keys_only else {}
        yield from self._plan_ruleset(branch, "pushes by users", rules, [_DEPLOY_KEYS])

    def plan_readers(self, origin: Self) -> ForgePlan:
        is_organisation = self.api.request("GET", f"/users/{self.owner}")["type"] == "Organization"
        users = {self.owner, *(each["login"] for each in self.read_all("/collaborators"))}
        users |= {each["invitee"]["login"] for each in self.read_all("/invitations") if each["invitee"]}
        # Personal repositories have no read-only collaborators.
        access, body = ("read", {"permission": "pull"}) if is_organisation else ("read and write", {})
        for each in origin.read_all("/collaborators", affiliation="direct"):
            if (name := each["login"]) not in users:
                yield self.plan_call(
                    "reader", f"invite {name} to {access}", ("PUT", f"/collaborators/{name}"), body
                )
        if is_organisation:
            teams = {each["slug"] for each in self.read_all("/teams")}
            for name in sorted({each["slug"] for each in origin.read_all("/teams")} - teams):
                grant = partial(self.api.request, "PUT", f"/orgs/{self.owner}/teams/{name}{self.path}", body)
                yield ForgeChange(self.full_name, "reader", f"let the team {name} read", grant)

    def add_deploy_key(self, key: DeployKey) -> None:
        try:
            super().add_deploy_key(key)
        except ForgeError as error:
            if "Deploy keys are disabled" not in error.reason:  # other causes have the same status and code
                raise
            message = (
                f"the nodes need deploy keys, which the organisation {self.owner} has disabled\n"
                f"an owner can enable them at {self.server}/organizations/{self.owner}/settings/deploy_keys"
            )
            raise ForgeError(ForgeProblem.FORBIDDEN, message, error.reason) from None

    def _plan_ruleset(
        self, branch: str, threat: str, rules: Mapping[str, Any], bypass: list[Any]
    ) -> ForgePlan:
        """Plan to create or correct a ruleset, or to delete it if there are no `rules`."""
        name, subject = f"gitmesh: {branch}: no {threat}", f"{branch} against {threat}"
        try:
            listed = self.read_all("/rulesets", includes_parents="false")
        except ForgeError as error:
            # Only the text distinguishes a free plan from a missing permission. Old servers have no rulesets.
            if "Upgrade to GitHub" not in error.reason and error.problem is not ForgeProblem.NOT_FOUND:
                raise
            if rules:
                yield self.lacks("protection", f"this GitHub plan or version cannot protect {subject}")
            return
        path = next((f"/rulesets/{each['id']}" for each in listed if each["name"] == name), None)
        if not rules:
            if path:
                yield self.plan_call("protection", f"allow {threat} to {branch}", ("DELETE", path), None)
            return
        observed = self.read(path) if path else {}
        wanted = {
            "name": name,
            "target": "branch",
            "enforcement": "active",
            "bypass_actors": bypass,
            "conditions": {"ref_name": {"include": [f"refs/heads/{branch}"], "exclude": []}},
            "rules": _merge_rules(observed.get("rules", []), rules),
        }
        if path is None:
            yield self.plan_call("protection", describe_protection(subject), ("POST", "/rulesets"), wanted)
        elif drifted := differing_keys(observed, wanted):
            yield self.plan_call("protection", describe_protection(subject, drifted), ("PUT", path), wanted)


def _merge_rules(observed: list[Any], required: Mapping[str, Any]) -> list[Any]:
    """Add the `required` rules (parameters by type), keeping the reviews and checks that users added."""
    rules = {each["type"]: each for each in observed}
    for kind, parameters in required.items():
        rules.setdefault(kind, {"type": kind, "parameters": parameters} if parameters else {"type": kind})
    if _CHECKS in required:
        current = rules[_CHECKS]["parameters"]
        names = {each["context"] for each in current[_CHECKS]}
        checks = current[_CHECKS] + [
            each for each in required[_CHECKS][_CHECKS] if each["context"] not in names
        ]
        rules[_CHECKS] = {"type": _CHECKS, "parameters": {**current, **required[_CHECKS], _CHECKS: checks}}
    return list(rules.values())
