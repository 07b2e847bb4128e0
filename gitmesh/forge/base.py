"""The interface to one repository on a forge.

The default methods use the parts of GitHub's API that Gitea and Forgejo copy.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from functools import partial
from itertools import islice
from typing import Any, ClassVar, Literal, Self

from msgspec import Struct

from gitmesh.forge.client import ApiClient, ForgeError, ForgeProblem

CommitState = Literal["pending", "success", "failure", "superseded"]
STATUS_LENGTH = 140
_MISSING_COMMENT = 2**53
_RECENT_REQUESTS = 20
"""How many pull requests are searched for a commit. Small servers take seconds to list more."""


class ForgeChange(Struct, frozen=True):
    """A setting that differs from what the mesh needs. Calling `apply` corrects it."""

    repository: str
    setting: str
    description: str
    apply: Callable[[], object]


class MissingProtection(Struct, frozen=True):
    """A protection that the forge, its version or its pricing plan does not provide."""

    repository: str
    setting: str
    description: str


ForgePlan = Iterator[ForgeChange | MissingProtection]


class ForgeRepository(Struct, frozen=True):
    ssh_url: str
    http_url: str
    private: bool


class DeployKey(Struct, frozen=True):
    title: str
    key: str
    """An OpenSSH public key line."""
    writable: bool


class PullRequest(Struct, frozen=True):
    number: int
    url: str
    branch: str
    commit: str
    from_fork: bool
    title: str = ""
    body: str = ""


class MergedRequest(Struct, frozen=True):
    """A pull request whose merge moved main to `commit` at the Unix time `merged`."""

    number: int
    url: str
    commit: str
    merged: int


class Comment(Struct, frozen=True):
    id: int
    body: str


class Forge(ABC):
    """The repository at the web address `url`. Methods raise ForgeError; `plan_` methods only read."""

    kind: ClassVar[str]
    token_page: ClassVar[str]
    scopes: ClassVar[str]
    comment_access: ClassVar[str]
    """What a token needs in order to comment, in addition to what statuses need."""
    revert_steps: ClassVar[str]
    """How to revert a merged pull request in the browser, as Markdown that may link to its `commits`."""
    state_names: ClassVar[Mapping[str, str]]
    """The forge's names for the commit states that it calls differently."""
    merged_query: ClassVar[Mapping[str, str]]
    """The query that lists merged pull requests, most recently updated first."""
    comment_anchor: ClassVar[str] = "issuecomment-"
    request_prefix: ClassVar[str] = "#"
    """What precedes the number in a reference to a pull request."""
    job_user: ClassVar[str] = ""
    """The author of comments that are posted with a CI job's token."""
    key_notice: ClassVar[str] = ""
    """What the operator must do so that registered deploy keys keep working."""
    version_header: ClassVar[Mapping[str, str]] = {}
    page_size_key: ClassVar[str] = "per_page"
    keys_path: ClassVar[str] = "/keys"
    create_file_method: ClassVar[str] = "PUT"

    def __init__(self, url: str, token: str) -> None:
        self.url = url
        self.token = token
        self.server, self.owner, self.name = self.split_url(url)
        self.full_name = f"{self.owner}/{self.name}"
        self.token_hint = f"create a token with {self.scopes} at {self.server}{self.token_page}"
        self.api = ApiClient(self.api_url, token, self.token_hint, self.page_size_key)
        self.api.version_header = self.version_header
        self.awaits_creation = False
        """Whether creation is planned but not applied, as in a dry run. All settings then read as unset."""

    @staticmethod
    def split_url(url: str) -> tuple[str, str, str]:
        """Return the server's URL, the owner and the repository name."""
        server, owner, name = url.rsplit("/", 2)
        return server, owner, name

    @property
    @abstractmethod
    def api_url(self) -> str: ...

    @property
    def path(self) -> str:
        return f"/repos/{self.full_name}"

    def sibling(self, name: str) -> Self:
        """Return another repository of the same owner."""
        return type(self)(f"{self.server}/{self.owner}/{name}", self.token)

    def user(self) -> str:
        """Return the name of the token's user."""
        return str(self.api.request("GET", "/user")["login"])

    def repository(self) -> ForgeRepository | None:
        found = self.api.find(self.path)
        return ForgeRepository(found["ssh_url"], found["clone_url"], found["private"]) if found else None

    def is_private(self) -> bool:
        """Return whether only invited users can read the repository. GitHub calls internal ones private."""
        found = self.read()
        return found.get("private") is True and found.get("visibility", "private") == "private"

    def create(self) -> None:
        """Create the repository, empty and private."""
        owner = "/user" if self.user().lower() == self.owner.lower() else f"/orgs/{self.owner}"
        self.api.request("POST", f"{owner}/repos", {"name": self.name, "private": True})

    @abstractmethod
    def plan_ci(self, enabled: bool) -> ForgePlan: ...

    @abstractmethod
    def plan_main_protection(self, check: str, pusher: str | None) -> ForgePlan:
        """Require pull requests that pass `check` from everyone but the account `pusher`.

        They must be up to date unless there is a `pusher`, whose commits would keep blocking them.
        """

    @abstractmethod
    def plan_deploy_protection(self, branch: str, keys_only: bool) -> ForgePlan:
        """Forbid force pushes and deletion and, if `keys_only`, pushes without a writable deploy key."""

    @abstractmethod
    def plan_readers(self, origin: Self) -> ForgePlan:
        """Grant read access to the users and teams of `origin`."""

    def plan_file(self, path: str, content: bytes) -> ForgePlan:
        """Plan to commit a file to the default branch, unless it already has this content."""
        found = self.api.find(f"{self.path}/contents/{path}")
        if found and b64decode(found["content"]) == content:
            return
        body = {"message": f"Write {path}", "content": b64encode(content).decode()}
        if found:
            body["sha"] = found["sha"]
        method = "PUT" if found else self.create_file_method
        yield self.plan_call("files", f"commit {path}", (method, f"/contents/{path}"), body)

    def is_writable_by(self, account: str) -> bool:
        found = self.api.find(f"{self.path}/collaborators/{account}/permission")
        return bool(found) and found["permission"] in ("write", "admin", "owner")

    def deploy_keys(self) -> dict[int, DeployKey]:
        return {
            each["id"]: DeployKey(each["title"], each["key"], not each["read_only"])
            for each in self.read_all(self.keys_path)
        }

    def add_deploy_key(self, key: DeployKey) -> None:
        self.call("POST", self.keys_path, {"title": key.title, "key": key.key, "read_only": not key.writable})

    def remove_deploy_key(self, key_id: int) -> None:
        self.call("DELETE", f"{self.keys_path}/{key_id}")

    def pull_requests(self) -> list[PullRequest]:
        """Return the open pull requests into main."""
        listed = self.read_all("/pulls", state="open")
        return [_parse_pull_request(each) for each in listed if each["base"]["ref"] == "main"]

    def merged_requests(self) -> list[MergedRequest]:
        """Return the pull requests that were recently merged into main, by any method."""
        closed = self.read_merged("/pulls")
        merged = [each for each in closed if each.get("merged_at") and each["base"]["ref"] == "main"]
        merged.sort(key=lambda each: parse_time(each["merged_at"]), reverse=True)
        return [
            MergedRequest(each["number"], each["html_url"], commit, parse_time(each["merged_at"]))
            for rank, each in enumerate(merged)
            if (commit := self.merge_commit(each, rank))
        ]

    def merge_commit(self, request: Any, rank: int) -> str | None:
        """Return the commit to which a listed pull request moved main. The newest merge has `rank` 0."""
        return request.get("merge_commit_sha") or None

    def commit_messages(self, number: int) -> list[str]:
        """Return the messages of a pull request's commits, which a rebase keeps."""
        return [each["commit"]["message"] for each in self.read_all(f"/pulls/{number}/commits")]

    def open_pull_request(self, branch: str, title: str, body: str = "") -> PullRequest:
        request = {"head": branch, "base": "main", "title": title, "body": body}
        return _parse_pull_request(self.call("POST", "/pulls", request))

    def new_pull_request_url(self, branch: str) -> str:
        """Return the page on which a user can open a pull request."""
        return f"{self.url}/compare/main...{branch}"

    def comments(self, number: int) -> list[Any]:
        return self.read_all(f"/issues/{number}/comments")

    def upsert_comment(self, number: int, marker: str, text: str) -> None:
        """Post `text` below `marker`, or update the comment with that marker by the token's user."""
        try:
            author = self.user()
        except ForgeError as error:
            if error.problem is not ForgeProblem.FORBIDDEN:
                raise
            author = self.job_user
        found = self.find_comment(number, marker, author)
        self.write_comment(number, f"{marker}\n{text}", found.id if found else None)

    def find_comment(self, number: int, marker: str, author: str) -> Comment | None:
        """Return the comment by `author` that starts with `marker`. Anyone else could imitate the marker."""
        for each in self.comments(number):
            if each["body"].startswith(marker) and (each["user"] or {}).get("login") == author:
                return Comment(each["id"], each["body"])
        return None

    def write_comment(self, number: int, text: str, comment_id: int | None) -> int:
        """Replace a comment's text, or add a comment for None. Return its ID."""
        if comment_id is None:
            return int(self.call("POST", f"/issues/{number}/comments", {"body": text})["id"])
        self.call("PATCH", f"/issues/comments/{comment_id}", {"body": text})
        return comment_id

    def forbids_comments(self) -> bool:
        """Return whether the token is known to lack `comment_access`, by editing a nonexistent comment."""
        try:
            self.write_comment(0, "gitmesh", _MISSING_COMMENT)
        except ForgeError as error:
            return error.problem is ForgeProblem.FORBIDDEN
        return False

    def set_status(
        self, commit: str, context: str, state: CommitState, description: str, link: str = ""
    ) -> None:
        body = {
            "context": context,
            "state": self.state_names.get(state, state),
            "description": fit_description(description),
        }
        self.call("POST", f"/statuses/{commit}", body | ({"target_url": link} if link else {}))

    def call(self, method: str, path: str, body: Mapping[str, object] | None = None) -> Any:
        """Send a request to a path below the repository."""
        return self.api.request(method, self.path + path, body)

    def read(self, path: str = "") -> Any:
        return {} if self.awaits_creation else self.call("GET", path)

    def read_all(self, path: str, **query: str) -> list[Any]:
        return [] if self.awaits_creation else list(self.api.paginate(self.path + path, **query))

    def read_merged(self, path: str) -> Iterator[Any]:
        query = {**self.merged_query, self.page_size_key: str(_RECENT_REQUESTS)}
        return islice(self.api.paginate(self.path + path, **query), _RECENT_REQUESTS)

    def plan_call(
        self, setting: str, description: str, request: tuple[str, str], body: Mapping[str, object] | None
    ) -> ForgeChange:
        return ForgeChange(self.full_name, setting, description, partial(self.call, *request, body))

    def plan_values(
        self, setting: str, description: str, request: tuple[str, str], wanted: Mapping[str, object]
    ) -> ForgePlan:
        """Plan to send `wanted` unless the object at the request's path already has these values."""
        if differing_keys(self.read(request[1]), wanted):
            yield self.plan_call(setting, description, request, wanted)

    def lacks(self, setting: str, description: str) -> MissingProtection:
        return MissingProtection(self.full_name, setting, description)


def differing_keys(observed: Mapping[str, object], wanted: Mapping[str, object]) -> list[str]:
    return [key for key, value in wanted.items() if observed.get(key) != value]


def describe_protection(branch: str, drifted: list[str] | None = None) -> str:
    return f"correct the protection of {branch} ({', '.join(drifted)})" if drifted else f"protect {branch}"


def describe_ci(enabled: bool) -> str:
    return "enable CI" if enabled else "disable CI"


def fit_description(text: str) -> str:
    """Return a status description without what GitHub rejects: more text, and characters above U+FFFF."""
    return re.sub("[\U00010000-\U0010ffff]", "\N{REPLACEMENT CHARACTER}", text[:STATUS_LENGTH])


def parse_time(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())


def _parse_pull_request(data: Any) -> PullRequest:
    head = data["head"]
    from_fork = (head["repo"] or {}).get("id") != data["base"]["repo"]["id"]
    texts = {"title": data.get("title") or "", "body": data.get("body") or ""}
    return PullRequest(data["number"], data["html_url"], head["ref"], head["sha"], from_fork, **texts)
