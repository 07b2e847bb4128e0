images: [docker.io/tombursch/kitchenowl]
source: 'TomBursch/kitchenowl: backend/app/config.py, docker-compose.yml'
takes-file: [DB_USER, DB_PASSWORD, JWT_SECRET_KEY, OIDC_CLIENT_SECRET]
wants:
  postgres-database: {DB_PORT: '{port}', DB_NAME: '{database}', DB_USER: '{user}', DB_PASSWORD: '{password}'}
content: [/data]
open-setup: true
