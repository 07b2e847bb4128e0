images: [docker.io/crazymax/flarum]
source: 'crazy-max/docker-flarum: README.md'
port: 8000
owner: '1000:1000'
wants:
  mariadb-database: {DB_PORT: '{port}', DB_NAME: '{database}', DB_USER: '{user}', DB_PASSWORD: '{password}'}
content: [/data]
