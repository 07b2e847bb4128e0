images: [docker.io/woodpeckerci/woodpecker-server]
source: 'woodpecker-ci/woodpecker: cmd/server/flags.go, docker/Dockerfile.server.multiarch.rootless'
port: 8000
user: '1000:1000'
takes-file: [WOODPECKER_AGENT_SECRET, WOODPECKER_DATABASE_DATASOURCE, WOODPECKER_GRPC_SECRET]
