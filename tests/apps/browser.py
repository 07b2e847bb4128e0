"""An HTTP client with cookies and forms that reaches only the test machine."""

from __future__ import annotations

import socket
from html.parser import HTMLParser
from pathlib import Path
from typing import Any, Protocol
from unittest.mock import patch
from urllib.parse import urljoin

import requests

from tests.apps.site import ADDRESS
from tests.lab.enclosure import Enclosure, in_network_of


class Served(Protocol):
    """The network that contains the sites, and the authority of their certificates."""

    enclosure: Enclosure
    authority: Path


class Browser(requests.Session):
    """A session that resolves paths against `url` and verifies certificates with Caddy's authority."""

    def __init__(self, site: Served, url: str, address: str = ADDRESS) -> None:
        super().__init__()
        self._site, self._url, self._address = site, url, address
        self.trust_env, self.verify = False, str(site.authority)

    def request(self, method: str, url: str, **options: Any) -> requests.Response:
        with patch("urllib3.util.connection.create_connection", self._connect):
            return super().request(method, urljoin(self._url, url), **{"timeout": 180, **options})

    def submit(self, page: requests.Response, /, **fields: str) -> requests.Response:
        """Post the page's first form that has all of these fields, together with its hidden inputs."""
        parser = _FormParser()
        parser.feed(page.text)
        for action, inputs in parser.forms:
            if fields.keys() <= inputs.keys():
                headers = {"Referer": page.url, "Origin": urljoin(page.url, "/").rstrip("/")}
                return self.post(urljoin(page.url, action), data=inputs | fields, headers=headers)
        raise AssertionError(f"{page.url} has no form with {list(fields)}:\n{page.text[:2000]}")

    def _connect(self, address: tuple[str, int], timeout: float, **_: object) -> socket.socket:
        with in_network_of(self._site.enclosure.first):
            return socket.create_connection((self._address, address[1]), timeout)


def checked(response: requests.Response) -> requests.Response:
    """Return the response, or fail the test with its body if it is an error."""
    assert response.ok, f"{response.url}: HTTP {response.status_code}\n{response.text[:2000]}"
    return response


class _FormParser(HTMLParser):
    """Collects each form's action and fields. Visible fields have the value None, which requests omits."""

    def __init__(self) -> None:
        super().__init__()
        self.forms: list[tuple[str, dict[str, str | None]]] = []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        found = {name: value or "" for name, value in attrs}
        if tag == "form":
            self.forms.append((found.get("action", ""), {}))
        elif self.forms and "name" in found:
            self.forms[-1][1][found["name"]] = (
                found.get("value", "") if found.get("type") == "hidden" else None
            )
