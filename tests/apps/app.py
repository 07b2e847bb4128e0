"""A running application, as scenarios see it."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from functools import cached_property
from importlib import import_module

from requests import Response

from tests.apps.browser import Browser
from tests.apps.site import DOMAIN, NODE, Site


@dataclass
class App:
    site: Site
    module: str

    @property
    def url(self) -> str:
        return f"https://{self.module}.{DOMAIN}"

    @cached_property
    def password(self) -> str:
        """The administrator's initial password."""
        return self.secret("admin")

    def secret(self, requirement: str) -> str:
        return self.site.sh(f"gitmesh reveal {self.module}@{NODE}.{requirement} --now --stdout")

    def exec(self, container: str, *command: str) -> str:
        """Run a command in one of the application's containers, and return its output."""
        words = ["podman", "exec", f"hellas.{self.module}.{container}", *command]
        return self.enter(shlex.join(words))

    def enter(self, script: str) -> str:
        """Run a script that enters a container. podman refuses with 255 while a backup has paused it."""
        attempt = f'output=$({script} 2>&1) && code=0 || code=$?; [ "$code" = 255 ] || break'
        return self.site.sh(
            f'for _ in $(seq 40); do {attempt}; sleep 1; done; printf %s "$output"; exit $code'
        )

    def browser(self) -> Browser:
        """Return a new anonymous session."""
        return Browser(self.site, self.url)

    def authenticate(self, browser: Browser, page: Response) -> Response:
        """Sign in at the provider's `page`, and return the application's page that follows."""
        return import_module("tests.apps.sign_on").authenticate(browser, page)
