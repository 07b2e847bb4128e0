module: outline
about: A knowledge base for teams.
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  # Exactly 64 hex digits; it encrypts what is stored, so that another one could read nothing of it.
  key:      {module: secret, form: hex, length: 64, takes: never}
  utils:    {module: secret}
  # Outline has no users of its own: somebody else's login says who it is.
  client:   {module: secret, source: operator, form: text}
  client-id: {operator: {type: string, minLength: 1}}
  issuer:   {operator: {type: string, format: uri}}
  data:     {host: directory, owner: '1001:1001', mode: '0750'}
  http:     {host: port, listens: 3000}
containers:
  outline:
    image: docker.io/outlinewiki/outline:0.87.4@sha256:0000000000000000000000000000000000000000000000000000000000000000
    user: '1001:1001'
    env:
      URL: '${web:url}'
      PORT: '3000'
      FORCE_HTTPS: 'false'
      FILE_STORAGE: local
      FILE_STORAGE_LOCAL_ROOT_DIR: /var/lib/outline/data
      PGSSLMODE: '${database:tls}'
      DATABASE_URL_FILE: {file: '${database:url}'}
      REDIS_URL: redis://redis:6379
      SECRET_KEY_FILE: {file: '${key:value}'}
      UTILS_SECRET_FILE: {file: '${utils:value}'}
      OIDC_CLIENT_ID: '${client-id:value}'
      OIDC_CLIENT_SECRET_FILE: {file: '${client:value}'}
      OIDC_AUTH_URI: '${issuer:value}/authorize'
      OIDC_TOKEN_URI: '${issuer:value}/token'
      OIDC_USERINFO_URI: '${issuer:value}/userinfo'
    mounts:  {/var/lib/outline/data: data}
    publish: [http]
    health:  {http: {port: http, path: /_health}, within: 120s}
    after:   [redis]
  # Outline puts no prefix before its keys, so that it can't share the mesh's.
  redis:
    image: docker.io/library/redis:8.2.3@sha256:0000000000000000000000000000000000000000000000000000000000000000
