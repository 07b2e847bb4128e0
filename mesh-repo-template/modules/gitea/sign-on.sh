#!/bin/bash
# Create, update or disconnect Gitea's authentication source `sso`. Gitea has no API for sources, and its command line
# accepts the client secret only as an argument. The script therefore passes the secret only when it has changed.
set -euo pipefail
umask 077

client=/run/secrets/sso
applied=/etc/gitea/sso-applied
discovery=http://127.0.0.1:3000/assets/sso.json

# The admin commands may fail on the tables of an earlier version. Migrating at every start would delay it by seconds.
sources=$(gitea admin auth list 2> /dev/null) || { gitea migrate > /dev/null; sources=$(gitea admin auth list); }
row=$(sed -nE '/^[0-9]+[[:space:]]+sso(-disconnected)?[[:space:]]+OAuth2[[:space:]]/p' <<< "$sources")
read -r id name _ enabled <<< "$row"

if [ -d $client ]; then
    if [ "$enabled" = false ]; then
        echo 'single sign-on is disabled in Gitea; activate the source "sso" at /-/admin/auths' >&2
    fi
    wanted=$(cat $client/* | sha256sum)
    if [ "$name" = sso ] && [ -e $applied ] && [ "$(< $applied)" = "$wanted" ]; then exit 0; fi
    settings=(--name=sso "--key=$(< $client/id)" "--secret=$(< $client/secret)")
elif [ -n "$id" ]; then
    # The command line cannot disable a source, and deleting it would lose its users and group restrictions.
    # Without a client and a discovery document it admits nobody, and the module hides the button for this name.
    settings=(--name=sso-disconnected --key=none --secret=none)
    export GITEA_CUSTOM=/dev/shm/custom
    mkdir -p $GITEA_CUSTOM/public/assets
    echo '{}' > $GITEA_CUSTOM/public/assets/sso.json
else
    exec rm $applied
fi

# The time limit below must not interrupt a migration.
gitea migrate > /dev/null
# Gitea saves a source only if it can download the discovery document.
gitea web &
# Gitea can hang if it receives SIGTERM while starting, which takes minutes on a slow machine.
trap 'kill -KILL $!; wait' EXIT
until curl --silent --output /dev/null --max-time 10 $discovery; do
    if ! kill -0 $! || ((SECONDS > 900)); then exit 1; fi
    if ((SECONDS < 30)); then sleep 0.2; else sleep 1; fi
done
trap 'kill $!; wait' EXIT

settings+=(--provider=openidConnect "--auto-discover-url=$discovery")
if [ -n "$id" ]; then
    gitea admin auth update-oauth --id "$id" "${settings[@]}"
else
    gitea admin auth add-oauth "${settings[@]}"
fi
if [ -d $client ]; then echo "$wanted" > $applied; else rm $applied; fi
