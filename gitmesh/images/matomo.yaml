images: [docker.io/library/matomo]
source: 'matomo-org/docker: docker-entrypoint.sh, README.md'
port: 80
content: [/var/www/html]
open-setup: true
