images: [ghcr.io/umami-software/umami]
source: 'umami-software/umami: Dockerfile, docker-compose.yml'
port: 3000
user: '1001:1001'
health: '/api/heartbeat'
new-tag-scheme: '3.0.0'
