"""Two automatic contracts, their providers, and a module whose requirements are all optional."""

from __future__ import annotations

IMAGE = f"docker.io/library/app:1.0@sha256:{'0' * 64}"

CONTRACT = """
contract: NAME
automatic: true
fields:
  user:     {type: string}
  password: {type: string, secret: true}
credential: {login: user, secret: password, by: vault, rotation: two, check: none}
"""

WIKI = """
module: wiki
requires:
  post:     {module: post, optional: true}
  login:    {module: login, optional: true}
  database: {module: postgres-database, optional: true}
  web:      {module: route, upstream: 'wiki:80', optional: true}
  key:      {module: secret, optional: true}
  data:     {host: directory, owner: '1:1', mode: '0700', optional: true}
  motto:    {operator: {type: string}, optional: true}
containers:
  wiki:
    image: IMAGE
    files: {/etc/wiki.json: {json: {auth: {local: true, post: false}}}}
    when:
      post:
        files: {/etc/wiki.json: {merge: true, json: {auth: {post: '${post:user}:${post:password}'}}}}
      login:
        files: {/etc/wiki.json: {merge: true, json: {auth: {login: '${login:user}:${login:password}'}}}}
""".replace("IMAGE", IMAGE)


def provider_module(name: str, wants: str = "secret") -> dict[str, str]:
    """Return the file of a module that provides the contract `name` and optionally requires `wants`."""
    text = f"""
module: {name}
requires:
  {wants}: {{module: {wants}, optional: true}}
containers:
  server: {{image: '{IMAGE}'}}
provides:
  {name}:
    provisioner: {{adapter: exec, in: server, command: [provision], rotation: two}}
"""
    return {f"modules/{name}/module.yaml": text}


FILES = {
    "modules/wiki/module.yaml": WIKI,
    **{f"contracts/{name}.yaml": CONTRACT.replace("NAME", name) for name in ("post", "login")},
    **provider_module("post"),
    **provider_module("login"),
}
