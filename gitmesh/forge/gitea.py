"""Gitea, and its fork Forgejo."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, ClassVar, Self
from urllib.parse import quote

from gitmesh.forge.base import Forge, ForgePlan, describe_ci, describe_protection, differing_keys
from gitmesh.forge.client import ForgeError, ForgeProblem

_RULES = "/branch_protections"
_POST_PATH = re.compile(r"^/statuses/|^/issues/.*comments")


class Gitea(Forge):
    kind = "gitea"
    token_page = "/user/settings/applications"  # noqa: S105 - not a secret
    scopes = "write access to repository, organization and user"
    comment_access = "the scope write:issue"
    revert_steps = "open {commits}, choose **Operations**, then **Revert** on a new branch"
    state_names: ClassVar = {"superseded": "warning"}
    merged_query: ClassVar = {"state": "closed", "sort": "recentupdate"}
    job_user = "gitea-actions"
    page_size_key = "limit"
    create_file_method = "POST"
    admin_option: ClassVar[str] = "block_admin_merge_override"

    @property
    def api_url(self) -> str:
        return f"{self.server}/api/v1"

    def plan_ci(self, enabled: bool) -> ForgePlan:
        return self.plan_values("ci", describe_ci(enabled), ("PATCH", ""), {"has_actions": enabled})

    def plan_main_protection(self, check: str, pusher: str | None) -> ForgePlan:
        yield from self.plan_values(
            "default-branch", "make main the default branch", ("PATCH", ""), {"default_branch": "main"}
        )
        rule = self._find_rule("main")
        checks = rule.get("status_check_contexts") or []
        wanted = {
            "enable_push": bool(pusher),
            "enable_status_check": True,
            "status_check_contexts": checks if check in checks else [*checks, check],
            "block_on_outdated_branch": not pusher,
        }
        if pusher:
            wanted |= {
                "enable_push_whitelist": True,
                "push_whitelist_usernames": [pusher],
                "push_whitelist_teams": [],
                "push_whitelist_deploy_keys": False,
            }
        if rule and self.admin_option not in rule:
            yield self.lacks("admin-merge", "this version lets administrators merge despite a failed check")
        else:
            wanted[self.admin_option] = True
        yield from self._plan_rule("main", rule, wanted)

    def plan_deploy_protection(self, branch: str, keys_only: bool) -> ForgePlan:
        # An empty merge allowlist stops pull requests into the branch.
        wanted = {"enable_push": True, "enable_merge_whitelist": True}
        rule = self._find_rule(branch)
        if keys_only or not (rule.get("push_whitelist_usernames") or rule.get("push_whitelist_teams")):
            wanted |= {"enable_push_whitelist": keys_only, "push_whitelist_deploy_keys": keys_only}
        yield from self._plan_rule(branch, rule, wanted)

    def plan_readers(self, origin: Self) -> ForgePlan:
        users = {each["login"] for each in self.read_all("/collaborators")}
        for name in sorted({each["login"] for each in origin.read_all("/collaborators")} - users):
            request = ("PUT", f"/collaborators/{name}")
            yield self.plan_call("reader", f"let {name} read", request, {"permission": "read"})
        if self.api.find(f"/orgs/{self.owner}") is None:
            self.api.request("GET", f"/users/{self.owner}")  # a dry run must also reject an unknown owner
            return
        teams = {each["name"] for each in self.read("/teams")}
        for team in origin.read("/teams"):
            if team["name"] not in teams and not team["includes_all_repositories"]:
                # A team has the same permission on all of its repositories.
                request = ("PUT", f"/teams/{team['name']}")
                yield self.plan_call("reader", f"add the team {team['name']}", request, None)

    def comments(self, number: int) -> list[Any]:
        return list(self.read(f"/issues/{number}/comments"))  # not paginated

    def call(self, method: str, path: str, body: Mapping[str, object] | None = None) -> Any:
        """Treat a post that fails twice with 500 as rejected.

        The server answers 500 if its database is busy, but also for text that it cannot store, such as emoji
        in MySQL's `utf8`.
        """
        try:
            return super().call(method, path, body)
        except ForgeError as error:
            if not (body and error.status == 500 and _POST_PATH.search(path)):
                raise
        try:
            return super().call(method, path, body)
        except ForgeError as error:
            if error.status == 500:
                error.problem = ForgeProblem.INVALID
            raise

    def _find_rule(self, branch: str) -> Any:
        return next((each for each in self.read(_RULES) if each["rule_name"] == branch), {})

    def _plan_rule(self, branch: str, rule: Mapping[str, object], wanted: Mapping[str, object]) -> ForgePlan:
        loopholes = {"enable_force_push": False, "unprotected_file_patterns": ""}
        wanted = {**wanted, **{key: value for key, value in loopholes.items() if key in rule}}
        if not rule:
            body = {"rule_name": branch, **wanted}
            yield self.plan_call("protection", describe_protection(branch), ("POST", _RULES), body)
        elif drifted := differing_keys(rule, wanted):
            request = ("PATCH", f"{_RULES}/{quote(branch, safe='')}")
            yield self.plan_call("protection", describe_protection(branch, drifted), request, wanted)


class Forgejo(Gitea):
    kind = "forgejo"
    job_user = "forgejo-actions"
    admin_option = "apply_to_admins"
