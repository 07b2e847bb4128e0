#!/bin/sh
set -eu

# The image's ping has the file capability NET_RAW, so a container without it cannot execute the file.
# A copy has no capability, and uses unprivileged ICMP sockets instead.
copies=$(mktemp -d)
cp "$(command -v ping)" "$(command -v ping6)" "$copies" || echo 'ping monitors will fail' >&2
export PATH="$copies:$PATH"

node mesh-prepare.js
exec node server/server.js
