images: [docker.io/passbolt/passbolt]
source: 'passbolt/passbolt_docker: README.md'
port: 80
takes-file:
  [DATASOURCES_DEFAULT_PASSWORD, DATASOURCES_DEFAULT_USERNAME, DATASOURCES_DEFAULT_DATABASE,
   EMAIL_TRANSPORT_DEFAULT_PASSWORD, EMAIL_TRANSPORT_DEFAULT_USERNAME]
wants:
  mariadb-database: {DATASOURCES_DEFAULT_PORT: '{port}'}
content: [/etc/passbolt/gpg]
