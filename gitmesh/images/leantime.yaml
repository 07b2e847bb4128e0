images: [docker.io/leantime/leantime]
source: 'Leantime/docker-leantime: sample.env'
wants:
  mariadb-database: {LEAN_DB_PORT: '{port}', LEAN_DB_DATABASE: '{database}', LEAN_DB_USER: '{user}', LEAN_DB_PASSWORD: '{password}'}
