images: [docker.io/pgvector/pgvector]
source: 'pgvector/pgvector: Dockerfile; docker-library/postgres: docker-entrypoint.sh, 17/Dockerfile'
port: 5432
owner: '999:999'
stays: the image has the extension `vector`, which the official PostgreSQL image lacks
takes-file: [POSTGRES_PASSWORD, POSTGRES_USER, POSTGRES_DB, POSTGRES_INITDB_ARGS]
