# Sources: docker/Dockerfile, docker/start.py and synapse/config in https://github.com/element-hq/synapse
#
# The site's host name becomes part of every user ID (@alice:NAME), so it cannot change after the first start.
# Connect with any Matrix client. Registration is closed; to add a user without single sign-on:
#   gitmesh exec synapse -- register_new_matrix_user --config /etc/synapse/homeserver.yaml
# After a restore, discard one-time keys that may have been used since (see docs/usage/administration/backups.md):
#   gitmesh exec synapse --db -- -c 'TRUNCATE e2e_one_time_keys_json' && gitmesh restart synapse
module: synapse
about: A Matrix chat server.
requires:
  database:     {module: postgres-database, locale: C}
  web:          {module: route, upstream: '${http:address}'}
  sso:          {module: oidc, optional: true, redirects: ['${web:url}/_synapse/client/oidc/callback']}
  smtp:         {module: smtp, optional: true, trusts-certificate: true}
  scraped:      {module: scrape, optional: true, address: '${metrics:address}', path: /_synapse/metrics}
  # The initial password of the user `admin`.
  admin:        {module: secret, takes: first-start}
  # Other servers identify this one by its signing key: 32 bytes in unpadded Base64.
  key:          {module: secret, takes: never, length: 43}
  macaroon:     {module: secret}
  registration: {module: secret}
  data:         {host: directory, owner: '991:991', mode: '0700', backup-live: [media_store]}
  http:         {host: port, listens: 8008}
  metrics:      {host: port, listens: 9000}
containers:
  synapse:
    image: ghcr.io/element-hq/synapse:v1.167.1
    versions: {from: '1.167.1', to: '1'}
    upgrade: {minor: automatic}
    user: '991:991'
    keep-capabilities: []
    env:
      SYNAPSE_CONFIG_PATH: /etc/synapse/homeserver.yaml
    image-paths: [/etc/ssl/certs]
    files:
      /etc/synapse/homeserver.yaml:
        yaml:
          server_name: '${web:name}'
          public_baseurl: '${web:url}/'
          # Directs other servers to port 443, so federation needs no port of its own.
          serve_server_wellknown: true
          listeners:
            - {type: http, port: 8008, bind_addresses: [0.0.0.0], x_forwarded: true, resources: [{names: [client, federation]}]}
            - {type: metrics, port: 9000, bind_addresses: [0.0.0.0]}
          database:
            name: psycopg2
            args: {dsn: '${database:url}'}
          media_store_path: /data/media_store
          signing_key: 'ed25519 a_mesh ${key:value}'
          macaroon_secret_key: '${macaroon:value}'
          registration_shared_secret: '${registration:value}'
          enable_registration: false
          report_stats: false
    mounts:
      /data: data
    publish: [http, metrics]
    health: {http: {port: http, path: /health}, within: 5m}
    when:
      sso:
        files:
          /etc/synapse/homeserver.yaml:
            merge: true
            yaml:
              oidc_providers:
                - idp_id: sso
                  idp_name: single sign-on
                  issuer: '${sso:issuer}'
                  client_id: '${sso:client-id}'
                  client_secret: '${sso:client-secret}'
                  scopes: [openid, profile, email]
                  user_mapping_provider:
                    config: {localpart_template: '{{ user.preferred_username }}', display_name_template: '{{ user.name }}'}
      smtp:
        env: {SSL_CERT_DIR: /etc/ssl/certs}
        files:
          /etc/ssl/certs/2162829d.0: '${smtp:certificate}'
          /etc/synapse/homeserver.yaml:
            merge: true
            yaml:
              email:
                smtp_host: '${smtp:host}'
                smtp_port: '${smtp:port}'
                force_tls: true
                smtp_user: '${smtp:user}'
                smtp_pass: '${smtp:password}'
                notif_from: '${smtp:from}'
                enable_notifs: true
      scraped:
        files:
          /etc/synapse/homeserver.yaml: {merge: true, yaml: {enable_metrics: true}}
jobs:
  create-admin:
    at: init
    in: synapse
    # The job starts with the container, before the server listens.
    command:
      - sh
      - -ec
      - |
        curl -fs --retry 300 --retry-delay 1 --retry-connrefused http://127.0.0.1:8008/health
        register_new_matrix_user --config /etc/synapse/homeserver.yaml --exists-ok --admin --user admin \
          --password-file /run/secrets/admin
    files: {/run/secrets/admin: '${admin:value}'}
