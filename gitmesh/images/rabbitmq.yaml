images: [docker.io/library/rabbitmq]
source: 'docker-library/rabbitmq: docker-entrypoint.sh'
port: 5672
owner: '999:999'
content: [/var/lib/rabbitmq]
