images: [ghcr.io/zulip/zulip-server, docker.io/zulip/docker-zulip]
source: 'zulip/docker-zulip: compose.yaml'
port: 80
content: [/data]
