images: [docker.io/maxking/mailman-web]
source: 'maxking/docker-mailman: docker-compose.yaml, web/mailman-web/uwsgi.ini'
port: 8000
