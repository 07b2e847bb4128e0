images: [ghcr.io/docker-mailserver/docker-mailserver, docker.io/mailserver/docker-mailserver]
source: 'docker-mailserver/docker-mailserver: target/scripts/startup/variables-stack.sh'
port: 25
takes-file: ['*']
file-variable: '{}__FILE'
content: [/var/mail]
