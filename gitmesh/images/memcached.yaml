images: [docker.io/library/memcached]
source: 'zulip/docker-zulip: compose.yaml'
port: 11211
