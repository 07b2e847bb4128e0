images: [docker.n8n.io/n8nio/n8n, docker.io/n8nio/n8n]
source: 'n8n-io/n8n-hosting: docker-compose/withPostgres/docker-compose.yml; docs.n8n.io: hosting/configuration'
port: 5678
health: '/healthz'
takes-file: [DB_POSTGRESDB_PASSWORD, N8N_ENCRYPTION_KEY]
wants:
  postgres-database: {DB_POSTGRESDB_PORT: '{port}'}
