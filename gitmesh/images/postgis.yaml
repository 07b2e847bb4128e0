images: [docker.io/postgis/postgis]
source: 'postgis/docker-postgis: Dockerfile.template'
port: 5432
stays: the image has the extension `postgis`, which the official PostgreSQL image lacks
