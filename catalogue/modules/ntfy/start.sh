#!/bin/sh
# ntfy creates or updates the users in NTFY_AUTH_USERS before it listens.
set -eu
password=$(cat /run/secrets/admin)
hash=$(printf '%s\n' "$password" "$password" | ntfy user hash)
export NTFY_AUTH_USERS="admin:$hash:admin${NTFY_AUTH_USERS:+,$NTFY_AUTH_USERS}"
exec ntfy serve
