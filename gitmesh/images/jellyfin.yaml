images: [docker.io/jellyfin/jellyfin]
source: 'jellyfin/jellyfin-packaging: docker/Dockerfile'
port: 8096
health: '/health'
content: [/config]
open-setup: true
new-tag-scheme: '12.0'
