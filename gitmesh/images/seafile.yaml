images: [docker.io/seafileltd/seafile-mc]
source: 'Haxxnet/Compose-Examples: examples/seafile/docker-compose.yml'
port: 80
content: [/shared]
