images: [docker.io/vaultwarden/server, ghcr.io/dani-garcia/vaultwarden]
source: 'dani-garcia/vaultwarden: src/util.rs, docker/Dockerfile.debian'
port: 80
health: '/alive'
takes-file: ['*']
content: [/data]
