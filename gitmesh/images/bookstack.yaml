images: [lscr.io/linuxserver/bookstack, docker.io/linuxserver/bookstack]
source: 'linuxserver/docker-bookstack: readme-vars.yml'
port: 80
takes-file: ['*']
file-variable: 'FILE__{}'
wants:
  mariadb-database: {DB_PORT: '{port}'}
content: [/config]
