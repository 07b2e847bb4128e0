images: [docker.io/syncthing/syncthing]
source: 'syncthing/syncthing: README-Docker.md, Dockerfile'
port: 8384
owner: '1000:1000'
content: [/var/syncthing]
