images: [docker.io/mattermost/mattermost-team-edition, docker.io/mattermost/mattermost-enterprise-edition]
source: 'mattermost/docker: docker-compose.yml, env.example; mattermost/mattermost: server/build/Dockerfile'
port: 8065
health: '/api/v4/system/ping'
user: '2000:2000'
open-setup: true
