images: [docker.n8n.io/n8nio/n8n, docker.io/n8nio/n8n]
source: >-
  n8n-io/n8n-hosting: docker-compose/withPostgres/docker-compose.yml;
  docs.n8n.io: hosting/configuration, hosting/configuration/environment-variables/queue-mode;
  n8n-io/n8n: packages/cli/src/scaling/pubsub/publisher.service.ts, docker/images/n8n/Dockerfile;
  nodejs/docker-node: Dockerfile-alpine.template
port: 5678
owner: '1000:1000'
health: '/healthz'
takes-file: [DB_POSTGRESDB_PASSWORD, N8N_ENCRYPTION_KEY]
wants:
  route: {WEBHOOK_URL: '{url}/'}
  postgres-database: {DB_POSTGRESDB_PORT: '{port}'}
  redis:
    QUEUE_BULL_REDIS_PORT: '{port}'
    QUEUE_BULL_REDIS_USERNAME: '{user}'
    QUEUE_BULL_REDIS_PASSWORD: '{password}'
    QUEUE_BULL_REDIS_DB: '{db}'
    QUEUE_BULL_PREFIX: '{prefix}bull'
    N8N_REDIS_KEY_PREFIX: '{prefix}n8n'
open-setup: true
