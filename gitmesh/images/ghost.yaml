images: [docker.io/library/ghost]
source: 'docker-library/docs: ghost/content.md'
port: 2368
content: [/var/lib/ghost/content]
open-setup: true
