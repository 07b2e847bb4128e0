images: [ghcr.io/linkwarden/linkwarden]
source: 'Haxxnet/Compose-Examples: examples/linkwarden/docker-compose.yml'
port: 3000
content: [/data/data]
