images: [ghcr.io/immich-app/immich-server]
source: 'immich-app/immich: server/bin/start.sh, docker/docker-compose.yml'
port: 2283
takes-file: [DB_URL, DB_HOSTNAME, DB_DATABASE_NAME, DB_USERNAME, DB_PASSWORD, REDIS_PASSWORD]
open-setup: true
