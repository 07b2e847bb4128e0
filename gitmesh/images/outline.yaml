images: [docker.io/outlinewiki/outline, docker.getoutline.com/outlinewiki/outline]
source: 'outline/outline: server/utils/environment.ts, Dockerfile'
port: 3000
wants:
  route: {URL: '{url}'}
health: '/_health'
user: '1001:1001'
# Only late versions take a file for a variable.
