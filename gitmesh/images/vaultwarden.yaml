images: [docker.io/vaultwarden/server, ghcr.io/dani-garcia/vaultwarden]
source: 'dani-garcia/vaultwarden: src/util.rs, docker/Dockerfile.debian'
port: 80
wants:
  route: {DOMAIN: '{url}'}
health: '/alive'
takes-file: ['*']
content: [/data]
