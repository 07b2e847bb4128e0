images: [docker.io/library/caddy]
source: 'docker-library/docs: caddy/content.md'
port: 80
