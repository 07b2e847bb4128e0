images: [ghcr.io/immich-app/immich-machine-learning]
source: 'immich-app/immich: docker/docker-compose.yml'
port: 3003
