#!/bin/bash
# Like Gitea's rootless image, create app.ini once, and copy each GITEA__section__KEY[__FILE] into it.
# https://github.com/go-gitea/gitea/blob/main/docker/rootless/usr/local/bin/docker-setup.sh
# https://github.com/go-gitea/gitea/blob/main/modules/setting/config_env.go
set -eu
ini=${GITEA_APP_INI:-/etc/gitea/app.ini}
mkdir -p "$HOME"
[ -e "$ini" ] || printf '[server]\nSTART_SSH_SERVER = true\n' > "$ini"
for name in "${!GITEA__@}"; do
    setting=${name#GITEA__} value=${!name}
    [[ $name != *__FILE ]] || value=$(< "$value")
    setting=${setting%__FILE} && setting=${setting//_0[xX]2E_/.}
    section=${setting%%__*} key=${setting#*__}
    section=${section,,} && section=${section:-DEFAULT}
    text=$(sed "/^\[$section\]/,/^\[/{/^$key *=/d}" "$ini")
    [[ $text == *"[$section]"* ]] || text+=$'\n'"[$section]"
    printf '%s\n' "${text/"[$section]"/"[$section]"$'\n'"$key = $value"}" > "$ini"
done
[ $# != 0 ] || set -- gitea web
exec "$@"
