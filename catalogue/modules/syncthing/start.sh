#!/bin/sh
# Syncthing has no password by default. `generate` sets one, and keeps existing keys and settings.
set -eu
syncthing generate --no-port-probing --gui-user=admin --gui-password=- < /run/secrets/admin
if [ -f /run/secrets/api-key ]; then
    STGUIAPIKEY=$(cat /run/secrets/api-key)
    export STGUIAPIKEY
fi
exec syncthing serve --no-browser
