images: [docker.io/hkotel/mealie, ghcr.io/mealie-recipes/mealie]
source: >-
  mealie-recipes/mealie: docs/docs/documentation/getting-started/installation/backend-config.md, docker/healthcheck.sh
port: 9000
health: '/api/app/about'
wants:
  route: {BASE_URL: '{url}'}
  postgres-database: {POSTGRES_PORT: '{port}', POSTGRES_DB: '{database}', POSTGRES_USER: '{user}', POSTGRES_PASSWORD: '{password}'}
content: [/app/data]
