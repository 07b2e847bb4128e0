images: [quay.io/hedgedoc/hedgedoc]
source: 'Haxxnet/Compose-Examples: examples/hedgedoc/docker-compose.yml'
port: 3000
content: [/hedgedoc/public/uploads]
