"""The mesh with which every history begins.

| Service | Has |
|---|---|
| `shop` on athens | A site, start-first updates, a release job, and a generated and a supplied secret |
| `wiki` on athens | A site, stop-first updates, a supplied secret, and a value from a provider of `search` |
| `finder` on sparta | That value, and a secret that its module declares |
| `seeker` on delphi | Another provider of `search` |
| `blog` | A site and start-first updates. Operations add it to staging, where it can have a preview. |
| `caller` | The address of `shop`. An operation adds it. |
| `monitor` | A file for each consumer, from a template. An operation adds it with its consumer, `watched`. |
| `api` | An HTTP port without a route. An operation adds it with `front`, a site that calls it. |

delphi also runs the controller, the vault and the edge.
"""

from __future__ import annotations

import shutil

from tests.real import PROJECT
from tests.simulation.machines.programs import Registry
from tests.world import World

FIRST_VERSION = "1.0"
FIRST_SECRET = "licence-0"
SUPPLY_SECRETS = (
    ("set", "shop", "env.LICENCE", "--secret"),
    ("set", "wiki", "env.LICENCE", "--secret"),
    ("hand", "finder.licence", "--stdin"),
)
"""The commands that read `FIRST_SECRET`."""

_SITE = """\
module: {name}
requires:
  title: {{operator: {{type: string}}, default: t0}}
  web: {{module: route, upstream: '${{http:address}}'}}
  http: {{host: port, listens: 8080}}
{requires}
containers:
  main:
    image: {image}
    publish: [http]
    health: {{http: {{port: http, path: /health}}, within: 20s}}
    env:
      TITLE: '${{title:value}}'
{rest}
"""
_PROVIDER = """\
module: {name}
requires:
  title: {{operator: {{type: string}}, default: t0}}
{requires}
provides:
  search:
    serves: {{api: {name}-0}}
containers:
  main:
    image: {image}
    health: {{command: ['true'], within: 20s}}
    env:
      TITLE: '${{title:value}}'
{rest}
"""
_CALLER = """\
module: caller
requires:
  shop: {{module: http-service}}
containers:
  main:
    image: {image}
    health: {{command: ['true'], within: 20s}}
    env:
      API: '${{shop:url}}'
"""
_WORKER = """\
module: {name}
requires:
  title: {{operator: {{type: string}}, default: t0}}
{requires}
containers:
  main:
    image: {image}
    health: {{command: ['true'], within: 20s}}
    env:
      TITLE: '${{title:value}}'
{rest}
"""
_MONITOR = """\
    files:
      '/etc/watch/${consumer:as:dns}': {each: watch, text: template-0}
provides:
  watch: {}"""
_SHOP = """\
    files: {/token: {text: '${token:value}'}}
    update: start-first
jobs:
  migrate: {at: release, like: main, command: [migrate]}"""
_MODULES = {
    "shop": (_SITE, "  token: {module: secret}", _SHOP),
    "wiki": (_SITE, "  index: {module: search}", "      API: '${index:api}'"),
    "blog": (_SITE, "", "    update: start-first"),
    "finder": (
        _PROVIDER,
        "  licence: {module: secret, source: operator}",
        "    files: {/licence: {text: '${licence:value}'}}",
    ),
    "seeker": (_PROVIDER, "", ""),
    "caller": (_CALLER, "", ""),
    "monitor": (_WORKER, "", _MONITOR),
    "api": (_WORKER, "  http: {host: port, listens: 8080}", "    publish: [http]"),
    "front": (_SITE, "  api: {module: http-service}", "      BACKEND: '${api:url}'"),
    "watched": (_WORKER, "  watch: {module: watch}", ""),
}
_ASSIGNMENTS = {
    "athens/shop": "values: {web.name: shop.example.org}\n",
    "athens/wiki": "values: {web.name: wiki.example.org}\n",
    "sparta/finder": "{}\n",
    "delphi/seeker": "{}\n",
}


def write_services(world: World) -> None:
    """Replace the services of a new `World` in its clone."""
    for path in ("athens/gitea.yaml", "sparta/postgres.yaml"):
        (world.mesh / "assignments" / path).unlink()
    for module in (world.mesh / "modules").iterdir():  # every command would load them
        if module.name not in ("caddy", "gitmesh-controller", "gitmesh-vault"):
            shutil.rmtree(module)
    for contract in (world.mesh / "contracts").iterdir():
        if contract.stem not in ("route", "secret", "scrape"):
            contract.unlink()
    controller = "assignments/delphi/gitmesh-controller.yaml"
    shutil.copy(PROJECT / "mesh-repo-template" / controller, world.mesh / controller)
    world.write("contracts/search.yaml", "contract: search\nfields:\n  api: {type: string}\n")
    world.write("contracts/watch.yaml", "contract: watch\nfields: {}\n")
    world.edit("mesh.yaml", ["choose", "search"], "finder@sparta")
    world.edit("assignments/delphi/caddy.yaml", ["shared"], True)
    for name, (template, requires, rest) in _MODULES.items():
        text = template.format(
            name=name, image=Registry.pin(name, FIRST_VERSION), requires=requires, rest=rest
        )
        world.write(f"modules/{name}/module.yaml", text)
    for path, text in _ASSIGNMENTS.items():
        world.write(f"assignments/{path}.yaml", text)
