images: [docker.io/library/mongo]
source: 'docker-library/mongo: docker-entrypoint.sh, 8.0/Dockerfile'
port: 27017
owner: '999:999'
takes-file: [MONGO_INITDB_ROOT_USERNAME, MONGO_INITDB_ROOT_PASSWORD]
content: [/data/db]
