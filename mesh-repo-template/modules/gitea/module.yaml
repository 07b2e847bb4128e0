module: gitea
about: A git forge.
requires:
  database: {module: postgres-database, narrow: {password: {minLength: 32}}}
  web:      {module: route, upstream: '${http:address}'}
  smtp:     {module: smtp, optional: true, trusts-certificate: true}
  # Existing files are not migrated. Copy them with an S3 client after you add a bucket or before you remove it. In the
  # directory `data`, the bucket's attachments/, avatars/ and repo-avatars/ are under data/, lfs/ is git/lfs/, and
  # packages/, actions_log/ and actions_artifacts/ are at the top level. The files must belong to UID 1000.
  objects:  {module: bucket, optional: true, backup-live: true}
  stats:    {module: analytics-site, optional: true, domain: '${web:name}'}
  scraped:  {module: scrape-token, optional: true, address: '${http:address}'}
  sso:      {module: oidc, optional: true, redirects: ['${web:url}/user/oauth2/sso/callback']}
  # Gitea encrypts stored data with this key, so it cannot be rotated.
  key:      {module: secret, takes: never}
  internal: {module: secret}
  jwt:      {module: secret, form: base64url, length: 43}
  # The initial password of the user `admin`. Unused if Gitea already has an administrator.
  admin:    {module: secret, takes: first-start}
  data:     {host: directory, owner: '1000:1000', mode: '0750', backup-live: [data/attachments, git/lfs, packages]}
  config:   {host: directory, owner: '1000:1000', mode: '0700'}
  http:     {host: port, listens: 3000}
  ssh:      {host: port, listens: 2222, reach: public}
  machine:  {host: machine}
containers:
  gitea:
    image: docker.io/gitea/gitea:29.0.0-rootless@sha256:a9ed3accc5aa651e795321b36a1f615785e32aee89fb33293412b765b14e6e64
    versions: {from: '29', to: '29'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: []
    entrypoint: [/usr/bin/dumb-init, --, /opt/mesh/entrypoint]
    env:
      GITEA_APP_INI: /etc/gitea/app.ini
      GITEA_CUSTOM: /opt/gitea/custom
      GITEA__database__DB_TYPE: postgres
      GITEA__database__HOST: '${database:host}:${database:port}'
      GITEA__database__NAME: '${database:database}'
      GITEA__database__USER: '${database:user}'
      GITEA__database__PASSWD__FILE: {file: '${database:password}'}
      GITEA__database__SSL_MODE: '${database:tls}'
      GITEA__server__ROOT_URL: '${web:url}'
      # entrypoint.sh replaces SSH_DOMAIN with a name that survives a move, unless you set another value.
      MESH_SITE: '${web:name}'
      MESH_PUBLIC: '${machine:public}'
      MESH_NODE: '${machine:address}'
      MESH_EDGE: '${web:proxies}'
      GITEA__server__SSH_DOMAIN: '${machine:public}'
      GITEA__server__SSH_PORT: '${ssh:port}'
      GITEA__server__SSH_LISTEN_PORT: '2222'
      GITEA__server__LFS_START_SERVER: 'true'
      GITEA__security__INSTALL_LOCK: 'true'
      GITEA__security__SECRET_KEY__FILE: {file: '${key:value}'}
      GITEA__security__INTERNAL_TOKEN__FILE: {file: '${internal:value}'}
      GITEA__security__REVERSE_PROXY_TRUSTED_PROXIES: '${web:proxies}'
      GITEA__oauth2__JWT_SECRET__FILE: {file: '${jwt:value}'}
      # Only administrators create accounts. Otherwise, anyone who finds the site could register.
      GITEA__service__DISABLE_REGISTRATION: 'true'
      # An existing app.ini may enable metrics with an old token, or with none.
      GITEA__metrics__ENABLED: 'false'
    # Gitea's template directory. It exists only inside the container.
    image-paths: [/opt/gitea/custom]
    files:
      /opt/mesh/entrypoint: {from: entrypoint.sh, mode: '0555'}
      /opt/mesh/provision: {from: provision.sh, mode: '0555'}
      # See sign-on.sh.
      /opt/gitea/custom/templates/custom/body_outer_pre.tmpl: |
        <style>a[href*="/oauth2/sso-disconnected"] { display: none !important }</style>
    mounts:
      /var/lib/gitea: data
      /etc/gitea: config
    publish: [http, ssh]
    health: {http: {port: http, path: /api/healthz}, within: 10m}
    when:
      smtp:
        env:
          GITEA__mailer__ENABLED: 'true'
          GITEA__mailer__PROTOCOL: smtps
          GITEA__mailer__SMTP_ADDR: '${smtp:host}'
          GITEA__mailer__SMTP_PORT: '${smtp:port}'
          GITEA__mailer__FROM: '${smtp:from}'
          GITEA__mailer__USER: '${smtp:user}'
          GITEA__mailer__PASSWD__FILE: {file: '${smtp:password}'}
        files: {/etc/ssl/certs/2162829d.0: '${smtp:certificate}'}
      objects:
        env:
          GITEA__storage__STORAGE_TYPE: minio
          GITEA__storage__MINIO_ENDPOINT: '${objects:host}:${objects:port}'
          GITEA__storage__MINIO_LOCATION: '${objects:region}'
          GITEA__storage__MINIO_BUCKET: '${objects:bucket}'
          GITEA__storage__MINIO_ACCESS_KEY_ID: '${objects:access-key}'
          GITEA__storage__MINIO_SECRET_ACCESS_KEY__FILE: {file: '${objects:secret-key}'}
      stats:
        files:
          /opt/gitea/custom/templates/custom/header.tmpl: |
            <script defer src="${stats:script}" data-website-id="${stats:site}"></script>
      scraped:
        env:
          GITEA__metrics__ENABLED: 'true'
          GITEA__metrics__TOKEN__FILE: {file: '${scraped:token}'}
      sso:
        env:
          # These settings also apply to any OAuth2 source that you add yourself.
          GITEA__oauth2_client__ENABLE_AUTO_REGISTRATION: 'true'
          GITEA__oauth2_client__USERNAME: preferred_username
          GITEA__oauth2_client__OPENID_CONNECT_SCOPES: '${sso:scopes}'
          # An existing account with the same name or address is linked only after its password is entered.
          GITEA__oauth2_client__ACCOUNT_LINKING: login
        files:
          /run/secrets/sso/id: '${sso:client-id}'
          /run/secrets/sso/secret: '${sso:client-secret}'
          # Gitea serves this discovery document to itself, so it can be configured while the provider is down.
          # It logs "Unable to register source" at startup, and loads the document at the first sign-in.
          /opt/gitea/custom/public/assets/sso.json:
            json:
              issuer: '${sso:issuer}'
              authorization_endpoint: '${sso:authorization-url}'
              token_endpoint: '${sso:token-url}'
              userinfo_endpoint: '${sso:userinfo-url}'
jobs:
  first-start:
    at: init
    like: gitea
    command: [/opt/mesh/first-start]
    files:
      /opt/mesh/first-start: {from: first-start.sh, mode: '0555'}
      /opt/mesh/sign-on: {from: sign-on.sh, mode: '0555'}
      /run/secrets/admin: '${admin:value}'
provides:
  forge-api:
    serves: {url: '${web:url}'}
    answers: [token]
    provisioner: {adapter: exec, in: gitea, command: [/opt/mesh/provision], rotation: two}
