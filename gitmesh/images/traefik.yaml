images: [docker.io/library/traefik]
source: 'Haxxnet/Compose-Examples: examples/traefik/docker-compose.yml'
port: 80
