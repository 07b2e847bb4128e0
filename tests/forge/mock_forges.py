"""Stateful mocks of the GitHub Enterprise, GitLab and Forgejo APIs.

They store settings without enforcing them, but reject statuses and comments as the real forges do.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count
from typing import Any
from urllib.parse import parse_qsl, quote

import pytest

from tests.forge.api_description import Request, violations

TOKEN = "GMCANARYforge"
Response = tuple[int, Any, dict[str, str]]
_NOT_FOUND: Response = (404, {"message": "Not Found"}, {})
_PAGE_SIZE = 2


class MockForge(HTTPServer):
    """A store of `objects` by API path. A list is a collection, and bytes are served unchanged."""

    prefix: str
    rejection_status = 422

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.user = "operator"
        self.objects: dict[str, Any] = {"/user/keys": []}
        self.requests: list[Request] = []
        self.overrides: dict[int | str, Response] = {}
        """Canned responses by path, or by index in `requests`."""
        self.forbidden_text = ""
        """A text that is rejected in any request, as by a spam filter or a rule that we do not know."""
        self._ids = count(1)

    def record_merge(self, repository: str, number: int, *, title: str, commit: str, merged: float) -> None:
        """Record that a pull request moved main to `commit` at the Unix time `merged`.

        `repository` is an API path, such as `Forge.path`. The pull request need not have been opened.
        """
        path, key, fields = self._merged_request(repository, number)
        request = next((each for each in self.objects[path] if each[key] == number), None)
        if request is None:
            self.objects[path].append(request := {key: number, **fields})
        merged_at = datetime.fromtimestamp(merged, UTC).isoformat()
        request.update(title=title, merge_commit_sha=commit, merged_at=merged_at)

    def _merged_request(self, repository: str, number: int) -> tuple[str, str, dict[str, Any]]:
        """Return the collection of pull requests, the key of their numbers, and a new one's other fields."""
        fields = {"html_url": f"{self.url}/pull/{number}", "base": {"ref": "main"}}
        return f"{repository}/pulls", "number", fields

    def respond(self, method: str, target: str, body: Any, version: str | None = None) -> Response:
        """Answer a request. `version` is the API version that it names, which only GitHub reads."""
        path, _, query = target.partition("?")
        override = self.overrides.get(len(self.requests)) or self.overrides.get(path)
        self.requests.append((method, target, body))
        self.objects["/user"] = {"login": self.user, "username": self.user}
        if path.endswith(("/comments", "/notes")):
            self.objects.setdefault(path, [])
        try:
            if override:
                return override
            if method == "GET":
                return self._get(path, dict(parse_qsl(query)))
            _reject_if(bool(self.forbidden_text) and self.forbidden_text in str(body), "rejected as spam")
            if "/statuses/" in path:
                self.check_status(body, self.objects.get(path, []))
            elif re.search(r"/(comments|notes)(/\d+)?$", path):
                self.check_comment(body["body"])
            return 200, self.write(method, path, body), {}
        except LookupError:
            return _NOT_FOUND
        except ValueError as error:
            return self.rejection_status, {"message": str(error)}, {}

    def check_status(self, status: Any, earlier: list[Any]) -> None:
        """Raise ValueError if the forge rejects this status after the commit's `earlier` ones."""
        raise NotImplementedError

    def check_comment(self, text: str) -> None:
        """Raise ValueError if the forge rejects this comment."""
        raise NotImplementedError

    def write(self, method: str, path: str, body: Any) -> Any:
        if method == "POST":
            items = self.objects.setdefault(path, []) if "/statuses/" in path else self.objects[path]
            items.append({"id": next(self._ids), **body})
            return items[-1]
        item = self.find(path)
        if method == "DELETE":
            self.objects[path.rpartition("/")[0]].remove(item)
        else:
            item.update(body)
        return item

    def find(self, path: str) -> Any:
        if path in self.objects:
            return self.objects[path]
        parent, _, key = path.rpartition("/")
        return {str(each.get(field)): each for each in self.objects[parent] for field in ("id", "name")}[key]

    def add_repository(self, path: str, settings: Any, collections: str) -> Any:
        _reject_if(path in self.objects, "name already exists")
        self.objects |= {path: settings, **{f"{path}/{each}": [] for each in collections.split()}}
        return settings

    def _get(self, path: str, query: dict[str, str]) -> Response:
        found, page = self.find(path), int(query.get("page", 1))
        if not isinstance(found, list):
            return 200, found, {}
        if query.get("state") in ("closed", "merged"):
            merged = [each for each in found if "merged_at" in each]
            found = sorted(merged, key=lambda each: each["merged_at"])[::-1]
        elif query.get("state") in ("open", "opened"):
            found = [each for each in found if "merged_at" not in each]
        end = page * _PAGE_SIZE
        link = {"Link": f'<{self.url}{self.prefix}{path}?page={page + 1}>; rel="next"'}
        return 200, found[end - _PAGE_SIZE : end], link if found[end:] else {}


class MockGitHub(MockForge):
    prefix = "/api/v3"

    def __init__(self) -> None:
        super().__init__()
        self.objects |= {"/users/acme": {"type": "Organization"}, "/users/operator": {"type": "User"}}
        self.allows_deploy_keys = True
        self.versions = ["2022-11-28", "2026-03-10"]
        """The supported API versions. The first is the default, and the second lacks `merge_commit_sha`."""

    def respond(self, method: str, target: str, body: Any, version: str | None = None) -> Response:
        version = version or self.versions[0]
        if version not in self.versions:
            self.requests.append((method, target, body))
            return 410 if version < min(self.versions) else 400, {"message": "Unsupported API version"}, {}
        status, result, headers = super().respond(method, target, body)
        if version >= "2026-03-10" and isinstance(result, list) and "/pulls?" in target:
            result = [{key: each[key] for key in each.keys() - {"merge_commit_sha"}} for each in result]
        return status, result, headers

    def record_merge(self, repository: str, number: int, *, title: str, commit: str, merged: float) -> None:
        super().record_merge(repository, number, title=title, commit=commit, merged=merged)
        events = (("labeled", None), ("referenced", "0" * 40), ("merged", commit), ("closed", None))
        self.objects[f"{repository}/issues/{number}/events"] = [
            {"event": event, "commit_id": commit_id} for event, commit_id in events
        ]

    def check_status(self, status: Any, earlier: list[Any]) -> None:
        description = status.get("description", "")
        _reject_if(status["state"] not in ("pending", "success", "failure", "error"), "state is invalid")
        _reject_if(len(description) > 140, "description is too long (maximum is 140 characters)")
        _reject_if(_has_four_byte_character(description), "description doesn't accept 4-byte Unicode")
        _reject_if(len(earlier) >= 1000, "This SHA and context has reached the maximum number of statuses.")

    def check_comment(self, text: str) -> None:
        _reject_if(len(text) > 65_536, "Body is too long (maximum is 65536 characters)")

    def write(self, method: str, path: str, body: Any) -> Any:
        repository = "/".join(path.split("/")[:4])
        match method, *path.split("/")[1:]:
            case ("POST", "user", "repos") | ("POST", "orgs", "acme", "repos"):
                name = f"{'acme' if 'orgs' in path else self.user}/{body['name']}"
                self.objects[f"/repos/{name}/actions/permissions"] = {"enabled": True}
                body = {**body, "ssh_url": f"git@127.0.0.1:{name}.git", "clone_url": f"{self.url}/{name}.git"}
                return self.add_repository(
                    f"/repos/{name}", body, "keys rulesets pulls teams collaborators invitations"
                )
            case "PUT", "repos", _, _, "collaborators", name:
                return super().write(
                    "POST", f"{repository}/invitations", {"invitee": {"login": name}, **body}
                )
            case "PUT", "repos", _, _, "contents", *_:
                self.objects[path] = {**body, "sha": str(next(self._ids))}
                return self.objects[path]
            case "PUT", "orgs", _, "teams", team, "repos", owner, name:
                return super().write("POST", f"/repos/{owner}/{name}/teams", {"slug": team, **body})
            case "POST", *_, "keys":
                _reject_if(not self.allows_deploy_keys, "Deploy keys are disabled for this repository")
                _reject_if(
                    any(each["key"] == body["key"] for each in self._all("keys")), "key is already in use"
                )
            case "POST", "repos", owner, name, "pulls":
                number = len(self.objects[path]) + 1
                ends = {
                    key: {"ref": body[key], "sha": "a" * 40, "repo": {"id": 1}} for key in ("head", "base")
                }
                body = {
                    **body,
                    **ends,
                    "number": number,
                    "html_url": f"{self.url}/{owner}/{name}/pull/{number}",
                }
            case "POST", *_, "comments":
                body = {
                    **body,
                    "user": {"login": self.user, "type": "Bot" if "[bot]" in self.user else "User"},
                }
            case "PATCH", *_, "comments", key:
                comment = {str(each["id"]): each for each in self._all("comments")}[key]
                comment.update(body)
                return comment
        return super().write(method, path, body)

    def _all(self, collection: str) -> list[Any]:
        return [
            each for path, items in self.objects.items() if path.endswith(f"/{collection}") for each in items
        ]


class MockForgejo(MockGitHub):
    """Gitea or Forgejo on MySQL's three-byte `utf8`. It answers 500 if it cannot store a text.

    Only pull requests, statuses and comments are like the real ones. `gitea_server.py` runs a real server.
    """

    prefix = "/api/v1"
    rejection_status = 500

    def check_status(self, status: Any, earlier: list[Any]) -> None:
        self.check_comment(status.get("description", ""))

    def check_comment(self, text: str) -> None:
        _reject_if(_has_four_byte_character(text), "")


class MockGitLab(MockForge):
    prefix = "/api/v4"
    rejection_status = 400
    namespaces = ("operator", "acme", "acme/platform")

    def __init__(self) -> None:
        super().__init__()
        for index, name in enumerate(self.namespaces):
            self.objects[f"/namespaces/{quote(name, safe='')}"] = {"id": index}

    def _merged_request(self, repository: str, number: int) -> tuple[str, str, dict[str, Any]]:
        return f"{repository}/merge_requests", "iid", {"web_url": f"{self.url}/-/merge_requests/{number}"}

    def check_status(self, status: Any, earlier: list[Any]) -> None:
        state = status["state"]
        _reject_if(state not in ("pending", "running", "success", "failed", "canceled"), "state is invalid")
        for key in ("description", "target_url"):
            _reject_if(len(status.get(key, "")) > 255, f"{key} is too long (maximum is 255 characters)")
        # After a finished status, any state starts a new one.
        change = (earlier[-1]["state"] if earlier else "", state)
        forbidden = (("pending", "pending"), ("running", "pending"), ("running", "running"))
        _reject_if(change in forbidden, "Cannot transition status")

    def check_comment(self, text: str) -> None:
        _reject_if(len(text) > 1_000_000, "Note is too long (maximum is 1000000 characters)")

    def write(self, method: str, path: str, body: Any) -> Any:
        match method, *path.split("/")[1:]:
            case "POST", "projects":
                name = f"{self.namespaces[body['namespace_id']]}/{body['path']}"
                urls = {
                    "ssh_url_to_repo": f"git@127.0.0.1:{name}.git",
                    "http_url_to_repo": f"{self.url}/{name}.git",
                }
                body = {**body, **urls, "builds_access_level": "enabled", "shared_with_groups": []}
                collections = "deploy_keys protected_branches merge_requests members members/all pipelines"
                return self.add_repository(f"/projects/{quote(name, safe='')}", body, collections)
            case "POST", *_, "protected_branches":
                _reject_if(any(each["name"] == body["name"] for each in self.objects[path]), "already exists")
                levels = ("push_access_level", "merge_access_level")
                body = {**body, **{f"{key}s": [{"access_level": body[key]}] for key in levels}}
            case "POST", *_, "members":
                path, body = f"{path}/all", {**body, "id": body["user_id"]}
            case "POST", "projects", project, "share":
                self.objects[f"/projects/{project}"]["shared_with_groups"].append(body)
                return body
            case "POST", *_, "merge_requests":
                number = len(self.objects[path]) + 1
                body = {
                    **body,
                    "iid": number,
                    "web_url": f"{self.url}/-/merge_requests/{number}",
                    "sha": "a" * 40,
                }
                body |= {"source_project_id": 1, "target_project_id": 1}
            case "POST", *_, "notes":
                body = {**body, "author": {"username": self.user}}
        return super().write(method, path, body)


def _has_four_byte_character(text: str) -> bool:
    return any(ord(each) > 0xFFFF for each in text)


def _reject_if(condition: bool, message: str) -> None:
    if condition:
        raise ValueError(message)


class _Handler(BaseHTTPRequestHandler):
    server: MockForge

    def answer(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        if not self.path.startswith(self.server.prefix):
            status, result, headers = _NOT_FOUND
        elif self.headers.get("Authorization") not in (f"Bearer {TOKEN}", f"token {TOKEN}"):
            status, result, headers = 401, {"message": "Bad credentials"}, {}
        else:
            target, version = self.path.removeprefix(self.server.prefix), self.headers["X-GitHub-Api-Version"]
            status, result, headers = self.server.respond(self.command, target, body, version)
        self.send_response(status)
        for name, value in {"Content-Type": "application/json", **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(result if isinstance(result, bytes) else json.dumps(result).encode())

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = answer  # noqa: N815 - named by http.server

    def log_message(self, *_: object) -> None:
        """Keep the test output quiet."""


@contextmanager
def running_mock(kind: str) -> Iterator[MockForge]:
    """Serve a mock, then validate its requests if the forge's description is available."""
    with {"github": MockGitHub, "gitlab": MockGitLab, "forgejo": MockForgejo}[kind]() as mock:
        threading.Thread(target=mock.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield mock
        finally:
            mock.shutdown()
    with suppress(pytest.skip.Exception):  # test_invalid_requests_are_detected reports the skip
        assert not (found := sorted(set(violations(kind, mock.requests)))), found
