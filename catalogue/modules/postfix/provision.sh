#!/bin/bash
# Manage the applications' logins. gitmesh runs `provision VERB FOLDER`; the folder has one file per value.
set -euo pipefail

verb=$1
folder=$2
login=$(< "$folder/login")
logins=/data/logins/sasldb

# 75 means that the relay is still starting.
(: < /dev/tcp/127.0.0.1/465) 2> /dev/null || exit 75

case $verb in
    ensure)
        saslpasswd2 -f $logins -u relay -p -c "$login" < "$folder/secret"
        openssl x509 -in /data/relay.pem > "$folder/answer/certificate"
        ;;
    confirm)
        curl --silent --show-error --max-time 20 --noproxy '*' --cacert /data/relay.pem --connect-to ::127.0.0.1: \
            --request NOOP --config - "smtps://relay.$MESH.internal" <<< "user = $login:$(< "$folder/secret")"
        ;;
    retire)
        [ -e $logins ] || exit 0
        existing=$(sasldblistusers2 -f $logins)
        if grep -q "^$login@relay:" <<< "$existing"; then saslpasswd2 -f $logins -u relay -d "$login"; fi
        ;;
    remove | purge) ;; # gitmesh retires both logins first, and queued mail is still delivered.
    *)
        echo "unknown verb: $verb" >&2
        exit 2
        ;;
esac
