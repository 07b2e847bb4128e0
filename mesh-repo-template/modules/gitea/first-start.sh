#!/bin/bash
# Before Gitea is reachable for the first time: an administrator, `admin`, whose password is the vault's. Where
# Gitea has one already, nothing is done. Gitea takes a password as an argument only, where whoever may list the
# machine's processes sees it; so it gets one that counts for a moment, and then the vault's by its own API.
set -euo pipefail

name='admin'
unfinished=/etc/gitea/first-start
server=http://127.0.0.1:3000/api

# A text in its quotes, as JSON and curl's configuration both have it.
quoted() {
    local text=${1//\\/\\\\}
    text=${text//\"/\\\"}
    printf '"%s"' "$text"
}

users() { gitea admin user list "$@" | sed -n 's/^[0-9][0-9]* *\([^ ]*\) .*/\1/p'; }

# Gitea must start even if single sign-on cannot be configured.
finish() {
    if [ -d /run/secrets/sso ] || [ -e /etc/gitea/sso-applied ]; then
        /opt/mesh/sign-on || echo 'single sign-on could not be configured; restart Gitea to try again' >&2
    fi
    exit 0
}

if [ ! -e "$unfinished" ]; then
    # A database without tables has no users to list.
    found=$(users --admin) || { gitea migrate; found=$(users --admin); }
    [ -z "$found" ] || finish
    # A person's own account of that name keeps its password.
    found=$(users)
    if grep -qix "$name" <<< "$found"; then finish; fi
    touch "$unfinished"
fi

once=$(head -c 30 /dev/urandom | base64 | tr -d '+/=')
if users | grep -qx "$name"; then
    gitea admin user change-password --username "$name" --password "$once" --must-change-password=false
else
    gitea admin user create --admin --username "$name" --email "$name@noreply.localhost" --password "$once" \
        --must-change-password=false
fi

# A job publishes no port. The node's other containers reach this one, with sign-up closed and no known password.
gitea web &
# Gitea can hang if it receives SIGTERM while starting.
trap 'kill -KILL $!; wait' EXIT
# A slow machine needs minutes, and frequent requests would slow it further. The job's timeout limits the wait.
until curl --silent --output /dev/null --fail "$server/healthz"; do
    kill -0 $!
    if ((SECONDS < 30)); then sleep 0.2; else sleep 3; fi
done
password=$(quoted "$(< /run/secrets/admin)")
curl --silent --show-error --fail --output /dev/null --config - "$server/v1/admin/users/$name" << END
request = PATCH
user = "$name:$once"
header = "Content-Type: application/json"
data = $(quoted "{\"source_id\": 0, \"login_name\": \"$name\", \"password\": $password}")
END
rm "$unfinished"
trap - EXIT
kill $!
wait
finish
