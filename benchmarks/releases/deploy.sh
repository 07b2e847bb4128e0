#!/bin/sh
# Deploy a service with one SSH login: ssh HOST sh -s SERVICE IMAGE FREE_PORT < deploy.sh
set -eu
service=$1 image=$2 port=$3
settings=/srv/peers/$service.env

if [ ! -e "$settings" ]; then
    password=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
    podman exec --interactive peers-postgres psql --quiet --username postgres --set ON_ERROR_STOP=1 <<END
create role "$service" login password '$password';
create database "$service" owner "$service";
END
    echo "DATABASE_URL=postgresql://$service:$password@host.containers.internal/$service" > "$settings"
fi

podman run --rm --env-file "$settings" "$image" /app.sh migrate

podman run --detach --name "$service-$port" --label "service=$service" --env-file "$settings" \
    --publish "127.0.0.1:$port:8000" "$image"

timeout 60 sh -c "until wget -qO /dev/null http://127.0.0.1:$port/health 2> /dev/null; do sleep 0.05; done"

printf '%s {\n\treverse_proxy 127.0.0.1:%s\n}\n' "$service.example.org" "$port" > "/srv/peers/caddy/sites/$service"
podman exec peers-caddy caddy reload --config /etc/caddy/Caddyfile

podman ps --quiet --filter "label=service=$service" --filter "before=$service-$port" | xargs -r podman rm --force
