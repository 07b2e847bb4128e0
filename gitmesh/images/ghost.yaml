images: [docker.io/library/ghost]
source: 'docker-library/docs: ghost/content.md'
port: 2368
wants:
  route: {url: '{url}'}
content: [/var/lib/ghost/content]
open-setup: true
