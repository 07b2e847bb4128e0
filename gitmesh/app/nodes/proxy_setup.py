"""Instructions for the operator's own reverse proxy in front of Caddy."""

from __future__ import annotations

from ipaddress import ip_network

from gitmesh.core.model.behind_proxy import proxy_port
from gitmesh.core.model.mesh import Mesh

GUIDE = "`gitmesh help tls behind-nginx-or-a-tunnel`"
_SERVER_ADDRESS = "SERVER_ADDRESS"
"""Only the operator knows a remote proxy's path. The public address could send HTTP across the internet."""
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
    port = proxy_port(mesh)
    is_local = any(ip_network(each).is_loopback for each in mesh.behind_proxy)
    return None if port is None else f"http://{'127.0.0.1' if is_local else _SERVER_ADDRESS}:{port}"


def proxy_instructions(name: str, url: str) -> str:
    """Return the steps that make a proxy forward `name`, which may be a wildcard, to `url`."""
    domain = name.removeprefix("*.")
    lines = [f"Your proxy must serve {name} over HTTPS and forward it to {url}."]
    if _SERVER_ADDRESS in url:
        lines.append(f"{_SERVER_ADDRESS} is Caddy's node in the proxy's network; in Docker, use the gateway.")
        lines.append("A proxy in podman on that node needs the host network and `behind-proxy: [127.0.0.1]`.")
    certificate = f"Get a certificate: certbot certonly --nginx -d {name}"
    if name != domain:
        certificate = "Get a wildcard certificate, or skip these steps: `gitmesh add` prints them per site."
    lines += [
        "If you use nginx and have not set this up yet:",
        f"1. {certificate}",
        "2. Add the block below to /etc/nginx/conf.d/gitmesh.conf, and check the certificate's paths.",
        "3. Run: nginx -t && systemctl reload nginx",
        f"\n{_NGINX.format(name=name, domain=domain, url=url)}\n",
        f"For tunnels and other proxies, see {GUIDE}.",
    ]
    return "\n".join(lines)
