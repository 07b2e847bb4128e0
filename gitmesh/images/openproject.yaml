images: [docker.io/openproject/openproject]
source: 'opf/openproject-docker-compose: docker-compose.yml'
port: 80
