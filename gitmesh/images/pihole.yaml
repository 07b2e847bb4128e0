images: [docker.io/pihole/pihole]
source: 'pi-hole/docker-pi-hole: README.md'
port: 80
content: [/etc/pihole]
