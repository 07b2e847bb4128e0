images: [docker.io/miniflux/miniflux, ghcr.io/miniflux/miniflux]
source: 'miniflux/v2: internal/config/options.go, packaging/docker/alpine/Dockerfile'
port: 8080
wants:
  route: {BASE_URL: '{url}'}
user: '65534:65534'
health: '/healthcheck'
takes-file: [DATABASE_URL, ADMIN_USERNAME, ADMIN_PASSWORD]
