images: [docker.io/lldap/lldap]
source: 'Haxxnet/Compose-Examples: examples/lldap/docker-compose.yml'
port: 17170
content: [/data]
