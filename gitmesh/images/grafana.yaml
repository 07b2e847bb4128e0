images: [docker.io/grafana/grafana, docker.io/grafana/grafana-oss]
source: 'grafana/grafana: packaging/docker/run.sh, Dockerfile'
port: 3000
wants:
  route: {GF_SERVER_ROOT_URL: '{url}'}
owner: '472:472'
health: '/api/health'
takes-file: ['GF_*']
file-variable: '{}__FILE'
content: [/var/lib/grafana]
