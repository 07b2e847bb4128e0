images: [docker.io/gitea/gitea, docker.gitea.com/gitea]
source: 'go-gitea/gitea: docker/root/etc/s6/gitea/setup'
port: 3000
owner: '1000:1000'
health: '/api/healthz'
open-setup: true
setup-variables: [GITEA__security__INSTALL_LOCK, GITEA__service__DISABLE_REGISTRATION]
