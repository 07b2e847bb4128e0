"""Instructions for the operator's own reverse proxy in front of Caddy."""

from __future__ import annotations

from gitmesh.core.model.behind_proxy import is_on_loopback, proxy_port, proxy_ranges
from gitmesh.core.model.mesh import Mesh

GUIDE = "docs/how-to/tls.md#behind-nginx-or-a-tunnel"
_NGINX = """\
server {{
    listen 80;
    listen [::]:80;
    listen 443 ssl;
    listen [::]:443 ssl;
    server_name {name};
    ssl_certificate /etc/letsencrypt/live/{domain}/fullchain.pem;
    ssl_certificate_key /etc/letsencrypt/live/{domain}/privkey.pem;
    location / {{
        proxy_pass {url};
        proxy_http_version 1.1;
        proxy_set_header Host $host;
        proxy_set_header X-Forwarded-For $remote_addr;
        proxy_set_header X-Forwarded-Proto $scheme;
        # WebSockets and event streams
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Connection upgrade;
        proxy_buffering off;
        proxy_read_timeout 1h;
        # Large uploads and sign-on cookies
        client_max_body_size 0;
        proxy_request_buffering off;
        proxy_buffer_size 32k;
        proxy_buffers 4 32k;
    }}
}}"""


def edge_url(mesh: Mesh) -> str | None:
    """Return the URL to which the proxy forwards, or None if the mesh has no edge behind a proxy."""
    for assignment in mesh.assignments.values():
        if ranges := proxy_ranges(mesh, assignment):
            node = mesh.nodes[assignment.node]
            host = "127.0.0.1" if is_on_loopback(ranges[:1]) else node.public or node.address
            bracketed = f"[{host}]" if ":" in host else host
            return f"http://{bracketed}:{proxy_port(mesh)}"
    return None


def proxy_instructions(name: str, url: str) -> str:
    """Return the steps that make a proxy forward `name`, which may be a wildcard, to `url`."""
    server = _NGINX.format(name=name, domain=name.removeprefix("*."), url=url)
    return (
        f"Your proxy must serve {name} over HTTPS and forward it to {url}.\n"
        "For nginx, add this to /etc/nginx/conf.d/gitmesh.conf with your certificate's paths, and reload:\n"
        f"\n{server}\n\n"
        f"For tunnels and other proxies, see {GUIDE}."
    )
