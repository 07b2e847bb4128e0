"""GitLab.com and self-managed GitLab, using only features of the free tier."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import partial
from typing import Any, ClassVar, Self
from urllib.parse import quote, urlsplit

from gitmesh.forge.base import (
    Comment,
    CommitState,
    DeployKey,
    Forge,
    ForgeChange,
    ForgePlan,
    ForgeRepository,
    MergedRequest,
    PullRequest,
    describe_ci,
    describe_protection,
    fit_description,
    parse_time,
)
from gitmesh.forge.client import ForgeError

_NO_ONE, _REPORTER, _MAINTAINER = 0, 20, 40
_RULES = "/protected_branches"
_GRANTEES = ("user_id", "group_id", "deploy_key_id")


class GitLab(Forge):
    kind = "gitlab"
    token_page = "/-/user_settings/personal_access_tokens"  # noqa: S105 - not a secret
    scopes = "the scope api"
    comment_access = "the scope api"
    request_prefix = "!"
    revert_steps = "press **Revert** on this merge request"
    state_names: ClassVar = {"failure": "failed", "superseded": "canceled"}
    merged_query: ClassVar = {"state": "merged", "target_branch": "main", "order_by": "updated_at"}
    comment_anchor = "note_"
    keys_path = "/deploy_keys"

    @staticmethod
    def split_url(url: str) -> tuple[str, str, str]:
        parts = urlsplit(url)
        namespace, _, name = parts.path[1:].rpartition("/")
        return f"{parts.scheme}://{parts.netloc}", namespace, name

    @property
    def api_url(self) -> str:
        return f"{self.server}/api/v4"

    @property
    def path(self) -> str:
        return f"/projects/{quote(self.full_name, safe='')}"

    def user(self) -> str:
        return str(self.api.request("GET", "/user")["username"])

    def repository(self) -> ForgeRepository | None:
        if (found := self.api.find(self.path)) is None:
            return None
        return ForgeRepository(
            found["ssh_url_to_repo"], found["http_url_to_repo"], found["visibility"] == "private"
        )

    def is_private(self) -> bool:
        return bool(self.read().get("visibility") == "private")

    def create(self) -> None:
        namespace = self.api.request("GET", f"/namespaces/{quote(self.owner, safe='')}")["id"]
        body = {"name": self.name, "path": self.name, "namespace_id": namespace, "visibility": "private"}
        self.api.request("POST", "/projects", body)

    def plan_ci(self, enabled: bool) -> ForgePlan:
        accepted = ("private", "enabled") if enabled else ("disabled",)
        if self.read().get("builds_access_level") not in accepted:
            yield self.plan_call(
                "ci", describe_ci(enabled), ("PUT", ""), {"builds_access_level": accepted[0]}
            )

    def plan_main_protection(self, check: str, pusher: str | None) -> ForgePlan:
        """Require the whole pipeline, because GitLab cannot require a single job."""
        if pusher:
            raise ValueError("previews from CI are not supported on GitLab")
        wanted = {
            "default_branch": "main",
            "only_allow_merge_if_pipeline_succeeds": True,
            "allow_merge_on_skipped_pipeline": False,
            # Both methods require an up-to-date branch.
            "merge_method": "ff" if self.read().get("merge_method") == "ff" else "rebase_merge",
        }
        description = "require a passing pipeline and an up-to-date branch to merge into main"
        yield from self.plan_values("check", description, ("PUT", ""), wanted)
        yield from self._plan_rule("main", push=_NO_ONE, merge=_MAINTAINER)

    def plan_deploy_protection(self, branch: str, keys_only: bool) -> ForgePlan:
        # A writable deploy key pushes with the role of the maintainer who registered it.
        yield from self._plan_rule(branch, push=_MAINTAINER, merge=_NO_ONE)
        if keys_only:
            yield self.lacks(
                "deploy-push", f"maintainers can also push {branch}; nodes reject unsigned content"
            )

    def plan_readers(self, origin: Self) -> ForgePlan:
        members = {each["id"] for each in self.read_all("/members/all")}
        for each in origin.read_all("/members"):
            if each["id"] not in members and each["access_level"] >= _REPORTER:
                body = {"user_id": each["id"], "access_level": _REPORTER, **_expiry(each)}
                yield self.plan_call("reader", f"let {each['username']} read", ("POST", "/members"), body)
        groups = {each["group_id"] for each in self.read().get("shared_with_groups", ())}
        for each in origin.read().get("shared_with_groups", ()):
            if each["group_id"] not in groups and each["group_access_level"] >= _REPORTER:
                body = {"group_id": each["group_id"], "group_access": _REPORTER, **_expiry(each)}
                yield self.plan_call(
                    "reader", f"let {each['group_full_path']} read", ("POST", "/share"), body
                )

    def deploy_keys(self) -> dict[int, DeployKey]:
        listed = self.read_all(self.keys_path)
        return {each["id"]: DeployKey(each["title"], each["key"], each["can_push"]) for each in listed}

    def add_deploy_key(self, key: DeployKey) -> None:
        self.call("POST", self.keys_path, {"title": key.title, "key": key.key, "can_push": key.writable})

    def pull_requests(self) -> list[PullRequest]:
        listed = self.read_all("/merge_requests", state="opened", target_branch="main")
        return [_parse_merge_request(each) for each in listed]

    def merged_requests(self) -> list[MergedRequest]:
        return [_parse_merged_request(each) for each in self.read_merged("/merge_requests")]

    def commit_messages(self, number: int) -> list[str]:
        return [each["message"] for each in self.read_all(f"/merge_requests/{number}/commits")]

    def open_pull_request(self, branch: str, title: str, body: str = "") -> PullRequest:
        request = {"source_branch": branch, "target_branch": "main", "title": title}
        request["description"] = _without_quick_actions(body)
        return _parse_merge_request(self.call("POST", "/merge_requests", request))

    def new_pull_request_url(self, branch: str) -> str:
        return f"{self.url}/-/merge_requests/new?merge_request%5Bsource_branch%5D={branch}"

    def find_comment(self, number: int, marker: str, author: str) -> Comment | None:
        for each in self.read_all(f"/merge_requests/{number}/notes"):
            if each["body"].startswith(marker) and each["author"]["username"] == author:
                return Comment(each["id"], each["body"])
        return None

    def write_comment(self, number: int, text: str, comment_id: int | None) -> int:
        notes, body = f"/merge_requests/{number}/notes", {"body": _without_quick_actions(text)}
        if comment_id is None:
            return int(self.call("POST", notes, body)["id"])
        self.call("PUT", f"{notes}/{comment_id}", body)
        return comment_id

    def pipeline_states(self, requests: Iterable[PullRequest]) -> dict[int, str | None]:
        """Return a text for each merge request that changes with its pipelines, or None while one runs.

        This takes one request. A pipeline that runs has no such text, because its jobs do not update it.
        """
        recent = self.read("/pipelines?order_by=updated_at&per_page=100")
        states: dict[int, str | None] = {}
        for request in requests:
            prefix = f"refs/merge-requests/{request.number}/"
            own = [each for each in recent if each["ref"] == request.branch or each["ref"].startswith(prefix)]
            if any(each["status"] == "running" for each in own):
                states[request.number] = None
            else:
                updates = [f"{each['id']} {each['status']} {each['updated_at']}" for each in own[:1]]
                states[request.number] = " ".join([request.commit, *updates])
        return states

    def finished_job(self, number: int, name: str) -> tuple[int, str] | None:
        """Return the ID and commit of a job in a merge request's newest pipeline, unless a fork ran it."""
        for pipeline in self.read(f"/merge_requests/{number}/pipelines")[:1]:
            for job in self.api.find(f"{self.path}/pipelines/{pipeline['id']}/jobs?per_page=100") or ():
                if job["name"] == name and job["status"] in ("success", "failed"):
                    return job["id"], pipeline["sha"]
        return None

    def job_artifact(self, job: int, name: str) -> str:
        return self.api.find_text(f"{self.path}/jobs/{job}/artifacts/{name}")

    def set_status(
        self, commit: str, context: str, state: CommitState, description: str, link: str = ""
    ) -> None:
        body = {"name": context, "state": self.state_names.get(state, state)}
        body |= {"target_url": link} if link else {}
        try:
            self.call("POST", f"/statuses/{commit}", {**body, "description": fit_description(description)})
        except ForgeError as error:
            # GitLab rejects a pending status that is already pending.
            if state != "pending" or "Cannot transition status" not in error.reason:
                raise

    def _plan_rule(self, branch: str, push: int, merge: int) -> ForgePlan:
        rule = next((each for each in self.read_all(_RULES) if each["name"] == branch), None)
        body = {
            "name": branch,
            "push_access_level": push,
            "merge_access_level": merge,
            "allow_force_push": False,
        }
        if rule is None:
            yield self.plan_call("protection", describe_protection(branch), ("POST", _RULES), body)
            return
        drifted = ["allow_force_push"] if rule["allow_force_push"] else []
        levels = {each["access_level"] for each in rule["push_access_levels"]}
        if max(levels, default=_NO_ONE) != push or levels - {_NO_ONE, push}:
            drifted.append("push_access_levels")
        if drifted:
            replace = partial(self._replace_rule, branch, body | _merge_settings(rule))
            yield ForgeChange(self.full_name, "protection", describe_protection(branch, drifted), replace)

    def _replace_rule(self, branch: str, body: dict[str, object]) -> None:
        """Delete and recreate a rule, because the free tier's API cannot edit access levels."""
        self.call("DELETE", f"{_RULES}/{quote(branch, safe='')}")
        self.call("POST", _RULES, body)


def _merge_settings(rule: Any) -> dict[str, object]:
    """Return the parameters that preserve who may merge under `rule`, including those of paid tiers."""
    grants = rule["merge_access_levels"]
    roles = [each["access_level"] for each in grants if not any(map(each.get, _GRANTEES))]
    paid = {
        "allowed_to_merge": [{key: each[key]} for each in grants for key in _GRANTEES if each.get(key)],
        "code_owner_approval_required": rule.get("code_owner_approval_required"),
    }
    return {
        "merge_access_level": min(roles, default=_NO_ONE),
        **{key: each for key, each in paid.items() if each},
    }


def _expiry(grant: Any) -> dict[str, str]:
    return {"expires_at": grant["expires_at"]} if grant.get("expires_at") else {}


def _without_quick_actions(text: str) -> str:
    """Indent lines that start with a slash, such as /merge, which GitLab would execute."""
    return re.sub(r"(?m)^/", " /", text.replace("\r", ""))


def _parse_merged_request(data: Any) -> MergedRequest:
    # A fast-forward has no merge commit, and leaves main at the squashed commit or the branch's tip.
    commit = data.get("merge_commit_sha") or data.get("squash_commit_sha") or data["sha"]
    merged = parse_time(data.get("merged_at") or data["updated_at"])
    return MergedRequest(data["iid"], data["web_url"], commit, merged)


def _parse_merge_request(data: Any) -> PullRequest:
    from_fork = data["source_project_id"] != data["target_project_id"]
    texts = {"title": data.get("title") or "", "body": data.get("description") or ""}
    return PullRequest(data["iid"], data["web_url"], data["source_branch"], data["sha"], from_fork, **texts)
