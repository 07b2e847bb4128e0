images: [ghcr.io/docker-mailserver/docker-mailserver, docker.io/mailserver/docker-mailserver]
source: 'docker-mailserver/docker-mailserver: target/scripts/startup/variables-stack.sh'
port: 25
# Only late versions take a file for a variable.
content: [/var/mail]
