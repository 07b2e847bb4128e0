images: [docker.io/freshrss/freshrss]
source: 'FreshRSS/FreshRSS: Docker/README.md, Docker/entrypoint.sh'
port: 80
content: [/var/www/FreshRSS/data]
open-setup: true
setup-variables: [FRESHRSS_INSTALL, FRESHRSS_USER]
