images: [ghcr.io/immich-app/postgres]
source: 'immich-app/base-images: postgres/Dockerfile'
port: 5432
stays: the image has the extension `vchord`, which the official PostgreSQL image lacks
