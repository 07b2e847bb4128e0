#!/bin/sh
# Hash the passwords and start Caddy. They are long and random, so the lowest cost is enough.
set -eu
for user in push read node; do
    hash=$(printf '%s\n' "$(cat "/run/secrets/$user")" | caddy hash-password --bcrypt-cost 4)
    echo "$user $hash"
done > /dev/shm/users
exec caddy run --config /etc/caddy/Caddyfile
