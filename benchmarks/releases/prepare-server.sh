#!/bin/sh
# Start the PostgreSQL and Caddy that deploy.sh and playbook.yaml use.
set -eu
postgres_image=$1 caddy_image=$2 acme_url=$3 http_port=$4 https_port=$5

# gitmesh's data is on the same filesystem.
mkdir -p /srv/peers/caddy/sites /srv/peers/certificates
install -d -o 999 -g 999 -m 700 /srv/peers/postgres
cat > /srv/peers/caddy/Caddyfile <<END
{
	admin 127.0.0.1:2019
	email hostmaster@example.org
	acme_ca $acme_url
	http_port $http_port
	https_port $https_port
}

import sites/*
END

podman run --detach --name peers-postgres --network host --volume /srv/peers/postgres:/var/lib/postgresql/data \
    --env POSTGRES_USER=postgres --env POSTGRES_PASSWORD=benchmark "$postgres_image"
podman run --detach --name peers-caddy --network host --volume /srv/peers/caddy:/etc/caddy:ro \
    --volume /srv/peers/certificates:/data "$caddy_image" caddy run --config /etc/caddy/Caddyfile
timeout 120 sh -c 'until podman exec peers-postgres pg_isready --quiet --host 127.0.0.1; do sleep 0.5; done'
