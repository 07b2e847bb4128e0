# Sources: https://github.com/immich-app/immich/tree/v4.0.1
# (docker/docker-compose.rootless.yml, server/Dockerfile, server/bin/start.sh,
# server/src/repositories/config.repository.ts) and https://github.com/immich-app/base-images.
module: immich
about: A photo and video library with backup from phones. Needs 6 GB of memory.
admin-user: 'admin@${web:name}'
requires:
  web:       {module: route, upstream: '${http:address}'}
  # Immich links a first sign-in to the local account with the same email address, unless it is the administrator's.
  # If the provider lets users choose their address, create no other local accounts.
  sso:
    module: oidc
    optional: true
    redirects: ['${web:url}/auth/login', '${web:url}/user-settings', '${web:url}/api/oauth/mobile-redirect']
  smtp:      {module: smtp, optional: true, trusts-certificate: true}
  scraped:   {module: scrape, optional: true, address: '${metrics:address}'}
  # The initial password of the user `admin@NAME`, where NAME is the site's host name.
  admin:     {module: secret, takes: first-start}
  superuser: {module: secret, takes: first-start}
  queue-key: {module: secret}
  # Photos and videos. Immich cannot store them in a bucket.
  data:      {host: directory, owner: '1000:1000', mode: '0750', backup-live: true}
  cluster:   {host: directory, owner: '999:999', mode: '0700'}
  # Existing photos, which appear at /photos for use as an external library.
  photos:    {host: access, allow: read, optional: true}
  models:    {host: volume}
  queue:     {host: volume}
  http:      {host: port, listens: 2283}
  metrics:   {host: port, listens: 8081}
  mesh:      {mesh: facts}
containers:
  immich:
    image: ghcr.io/immich-app/immich-server:v4.0.1
    versions: {from: '4.0', to: '4.0'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: []
    after: [database, redis]
    env:
      DB_HOSTNAME: database
      DB_PASSWORD_FILE: {file: '${superuser:value}'}
      REDIS_HOSTNAME: redis
      REDIS_PASSWORD_FILE: {file: '${queue-key:value}'}
      # Otherwise, the first visitor of an empty database would become administrator.
      IMMICH_ALLOW_SETUP: 'false'
      IMMICH_CONFIG_FILE: /etc/immich.json
      TZ: '${mesh:timezone}'
    files:
      # This file makes the system settings read-only in the browser. Add your own settings here.
      /etc/immich.json:
        json:
          server: {externalDomain: '${web:url}'}
          machineLearning: {urls: ['http://machine-learning:3003']}
    mounts:
      /data: data
    publish: [http, metrics]
    health: {http: {port: http, path: /api/server/ping}, within: 10m}
    when:
      sso:
        files:
          /etc/immich.json:
            merge: true
            json:
              oauth:
                enabled: true
                buttonText: Single sign-on
                issuerUrl: '${sso:discovery-url}'
                clientId: '${sso:client-id}'
                clientSecret: '${sso:client-secret}'
                scope: '${sso:scopes}'
                # Labels are unique and the local administrator's is `admin`, so a user of that name could not sign in.
                storageLabelClaim: ''
                # Not every provider accepts the mobile app's own URL scheme.
                mobileOverrideEnabled: true
                mobileRedirectUri: '${web:url}/api/oauth/mobile-redirect'
      smtp:
        env:
          NODE_EXTRA_CA_CERTS: /etc/ssl/certs/2162829d.0
        files:
          /etc/ssl/certs/2162829d.0: '${smtp:certificate}'
          /etc/immich.json:
            merge: true
            json:
              notifications:
                smtp:
                  enabled: true
                  from: '${smtp:from}'
                  transport:
                    host: '${smtp:host}'
                    port: '${smtp:port}'
                    secure: true
                    username: '${smtp:user}'
                    password: '${smtp:password}'
      scraped:
        env:
          IMMICH_TELEMETRY_INCLUDE: all
      photos:
        mounts:
          /photos: photos
  machine-learning:
    # Keep this tag equal to the server's.
    image: ghcr.io/immich-app/immich-machine-learning:v4.0.1
    versions: {from: '4.0', to: '4.0'}
    mounts:
      /cache: models
    health: {tcp: 3003, within: 5m}
  # Immich needs the VectorChord extension and a superuser, which the mesh's PostgreSQL does not offer.
  database:
    image: ghcr.io/immich-app/postgres:19-vectorchord1.5.0
    versions: {from: '14', to: '19'}
    user: '999:999'
    keep-capabilities: []
    shm: 128m
    stop: {within: 120s}
    env:
      POSTGRES_USER: postgres
      POSTGRES_DB: immich
      POSTGRES_PASSWORD_FILE: {file: '${superuser:value}'}
      POSTGRES_INITDB_ARGS: --data-checksums
      PGDATA: /var/lib/postgresql/data/pgdata
    mounts:
      /var/lib/postgresql/data: cluster
    health: {command: [pg_isready, -h, 127.0.0.1, -U, postgres]}
  # Immich has no setting for the key prefix that the mesh's Redis requires.
  redis:
    image: docker.io/library/redis:8.12.2
    versions: {from: '8.2.13', to: '8'}
    user: '999:999'
    keep-capabilities: []
    command: [redis-server, /etc/redis.conf]
    files:
      /etc/redis.conf: |
        requirepass ${queue-key:value}
    mounts:
      /data: queue
    health: {tcp: 6379}
jobs:
  first-start:
    at: init
    like: immich
    after: [database, redis]
    within: 15m
    command: [/opt/mesh/first-start]
    env:
      ADMIN_EMAIL: 'admin@${web:name}'
    files:
      /opt/mesh/first-start: {from: first-start.sh, mode: '0555'}
      /run/secrets/admin.json:
        json: {name: Administrator, email: 'admin@${web:name}', password: '${admin:value}'}
