images: [docker.io/adferrand/backuppc]
source: 'adferrand/docker-backuppc: issue 98'
raw-sockets: true
