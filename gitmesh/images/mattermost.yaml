images: [docker.io/mattermost/mattermost-team-edition, docker.io/mattermost/mattermost-enterprise-edition]
source: 'mattermost/docker: docker-compose.yml, env.example'
port: 8065
user: '2000:2000'
