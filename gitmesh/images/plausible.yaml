images: [docker.io/plausible/analytics, ghcr.io/plausible/community-edition]
source: 'plausible/community-edition: docker-compose.yml'
port: 8000
