"""Find the front pages that answer a server error before an upgrade, after which that would be a failure."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_address

from gitmesh.app.upgrade.nodes import InspectedNode, NodeHealth
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.converted_files import upgrade_changes
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import DUAL_STACK, Declaration
from gitmesh.core.model.front_page import DEFAULT_FRONT_PAGE
from gitmesh.core.model.ids import module_of
from gitmesh.repo.conversions.front_pages import tolerated_page_errors

_REQUEST_PAGES = """\
import concurrent.futures, contextlib, http.client, json, ssl, sys
def request(page):
    service, address, port, name, path, https = page
    options = {"context": ssl._create_unverified_context()} if https else {}
    kind = http.client.HTTPSConnection if https else http.client.HTTPConnection
    routed = {"Host": name, "X-Forwarded-Host": name, "X-Forwarded-Proto": "https"} if name else {}
    with contextlib.suppress(OSError, http.client.HTTPException):
        connection = kind(address, port, timeout=10, **options)
        connection.request("GET", path, headers={"User-Agent": "gitmesh", **routed})
        return f"page {service} {connection.getresponse().status}"
for line in concurrent.futures.ThreadPoolExecutor(16).map(request, json.loads(sys.argv[1])):
    print(line or "")
"""
"""The node still has the earlier gitmesh, so this needs only its Python."""


def page_scripts(main: Checkout) -> dict[str, str]:
    """Return each node's script that requests its pages, and prints the fact `page` for each response."""
    if not tolerated_page_errors(main.mesh):
        return {}
    upgraded, refusals = main.with_files(upgrade_changes(main)).resolve()
    declarations = {} if refusals else build_declarations(upgraded)
    pages = {node: json.dumps(list(_published_pages(each))) for node, each in declarations.items()}
    return {node: shlex.join(["python3", "-c", _REQUEST_PAGES, each]) for node, each in pages.items()}


def find_intended_errors(
    main: Checkout, nodes: Sequence[InspectedNode], health_by_node: Mapping[str, NodeHealth]
) -> dict[str, int]:
    """Return the status of each module whose page answers an error, unless a known problem explains that.

    Without SSH, only what the nodes have reported is known.
    """
    if not tolerated_page_errors(main.mesh):
        return {}
    statuses = [each for health in health_by_node.values() for each in health.page_errors.items()]
    for fact in (each for node in nodes if node.survey for each in node.survey.all("page")):
        id_, _, status = fact.partition(" ")
        statuses.append((id_, int(status) if status.isdecimal() else 0))

    conditions = (each for health in health_by_node.values() for each in health.conditions)
    troubled = {each.subject for each in conditions if each.severity.needs_attention}
    lasting = {id_ for id_, each in main.mesh.assignments.items() if not each.disposable} - troubled
    errors = [(id_, each) for id_, each in statuses if id_ in lasting and DEFAULT_FRONT_PAGE.is_error(each)]
    return {main.mesh.modules[module_of(id_)].source_name: status for id_, status in sorted(errors)}


def _published_pages(declaration: Declaration) -> Iterator[tuple[str, str, int, str, str, bool]]:
    for id_, spec in declaration.assignments.items():
        for page in () if spec.stopped else spec.pages:
            ports = spec.containers[page.container].publish
            port = next(each for each in ports if (each.protocol, each.listens) == ("tcp", page.port))
            is_wildcard = port.address == DUAL_STACK or ip_address(port.address).is_unspecified
            address = declaration.address if is_wildcard else port.address
            yield id_, address, port.port, page.name, page.path, page.https
