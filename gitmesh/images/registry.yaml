images: [docker.io/library/registry]
source: 'distribution/distribution: Dockerfile'
port: 5000
content: [/var/lib/registry]
