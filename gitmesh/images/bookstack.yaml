images: [lscr.io/linuxserver/bookstack, docker.io/linuxserver/bookstack]
source: 'linuxserver/docker-bookstack: readme-vars.yml'
port: 80
takes-file: ['*']
file-variable: 'FILE__{}'
wants:
  route: {APP_URL: '{url}'}
  mariadb-database: {DB_PORT: '{port}'}
content: [/config]
