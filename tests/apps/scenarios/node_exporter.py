"""The node exporter is installed with Prometheus."""

from tests.apps.app import App
from tests.apps.scenarios.prometheus import query
from tests.apps.wait import wait_until

PROVIDERS = ("prometheus",)


def check_first_visit(app: App) -> None:
    wait_until(lambda: query(app.site, "node_memory_MemTotal_bytes"))
