images: [docker.io/library/joomla]
source: 'joomla-docker/docker-joomla: docker-entrypoint.sh'
port: 80
content: [/var/www/html]
open-setup: true
setup-variables: [JOOMLA_SITE_NAME, JOOMLA_ADMIN_USER, JOOMLA_ADMIN_USERNAME, JOOMLA_ADMIN_PASSWORD, JOOMLA_ADMIN_EMAIL]
