images: [ghcr.io/goauthentik/server]
source: 'goauthentik/authentik: docker-compose.yml'
port: 9000
owner: '1000:1000'
wants:
  postgres-database: {AUTHENTIK_POSTGRESQL__PORT: '{port}'}
