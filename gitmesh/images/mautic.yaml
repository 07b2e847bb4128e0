images: [docker.io/mautic/mautic]
source: 'mautic/docker-mautic: README.md'
port: 80
wants:
  mariadb-database: {MAUTIC_DB_PORT: '{port}', MAUTIC_DB_DATABASE: '{database}', MAUTIC_DB_USER: '{user}', MAUTIC_DB_PASSWORD: '{password}'}
