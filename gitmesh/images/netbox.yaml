images: [docker.io/netboxcommunity/netbox]
source: 'netbox-community/netbox-docker: configuration/configuration.py'
port: 8080
wants:
  postgres-database: {DB_PORT: '{port}'}
