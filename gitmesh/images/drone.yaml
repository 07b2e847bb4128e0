images: [docker.io/drone/drone]
source: 'Haxxnet/Compose-Examples: examples/drone/docker-compose.yml'
port: 80
