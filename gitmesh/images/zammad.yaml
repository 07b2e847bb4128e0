images: [ghcr.io/zammad/zammad]
source: 'zammad/zammad-docker-compose: docker-compose.yml; zammad/zammad: Dockerfile'
port: 8080
owner: '1000:1000'
wants:
  postgres-database: {POSTGRESQL_PORT: '{port}'}
open-setup: true
