#!/bin/bash
# The image copies each GITEA__section__KEY variable into app.ini, where it would outlive the variable. This script
# saves the setting that a variable replaces, and restores it when the variable is removed. Other settings are kept.
set -euo pipefail
shopt -s nullglob

image_entrypoint=/usr/local/bin/docker-entrypoint.sh
ini=$GITEA_APP_INI
# One file per variable, with the replaced lines. It is empty if app.ini had no such setting.
saved=${ini%/*}/replaced

# Split app.ini into `before`, `setting` and `after`, around the setting of the variable $1.
find_setting() {
    local name=${1#GITEA__} section='' part=before quoted='' line key
    while [[ $name =~ _0[xX]([[:xdigit:]]{2})_ ]]; do
        name=${name/"${BASH_REMATCH[0]}"/$(printf '%b' "\\x${BASH_REMATCH[1]}")}
    done
    key=${name#*__} name=${name%%__*} before='' setting='' after=''
    while IFS= read -r line || [ -n "$line" ]; do
        if [ -z "$quoted" ]; then
            [ $part = before ] || part=after
            if [[ $line =~ ^[[:space:]]*\[([^]]*)\] ]]; then section=${BASH_REMATCH[1]}; fi
            if [[ $section == "${name,,}" && $line =~ ^[[:space:]]*"$key"[[:space:]]*= ]]; then part=setting; fi
            if [[ $line =~ ^[^\;#=]*=\ *\"\"\"(.*) && ${BASH_REMATCH[1]} != *'"""'* ]]; then quoted=yes; fi
        elif [[ $line == *'"""'* ]]; then
            quoted=''
        fi
        declare -g "$part+=$line"$'\n'
    done < "$ini"
}

# Replace the file $1 with standard input, atomically.
replace() {
    (umask 077 && cat > "$ini.new")
    sync "$ini.new"
    mv "$ini.new" "$1"
}

addresses() {
    echo "$1"
    timeout 5 getent ahosts "$1" | cut -d ' ' -f 1
}

leads_here() {
    grep -qxFf <(addresses "$MESH_PUBLIC") <(addresses "$1")
}

# Print the host for SSH clone URLs. DNS must confirm a name, because it may lead to another node, a proxy or a CDN.
ssh_host() {
    local name names=("ssh.$MESH_SITE")
    [ "$MESH_EDGE" != "$MESH_NODE" ] || names=("$MESH_SITE" "${names[@]}")
    find_setting GITEA__server__SSH_DOMAIN
    # Keep a confirmed name: after a move, Gitea starts before DNS changes.
    for name in "${names[@]}"; do
        if [ "${setting//[[:space:]]/}" = "SSH_DOMAIN=$name" ]; then echo "$name" && return; fi
    done
    for name in "${names[@]}"; do
        leads_here "$name" || continue
        # A wildcard record leads here only until it follows an edge that has left.
        if [ "$name" = "$MESH_SITE" ] || ! leads_here "not-$name"; then echo "$name" && return; fi
    done
    echo "$MESH_PUBLIC"
}

# Bash does not list variables that have a dot in their name.
declare -A variables=()
without_variables=()
while IFS='=' read -rd '' name _; do
    if [[ $name == GITEA__* ]]; then variables[${name%__FILE}]=yes without_variables+=(-u "$name"); fi
done < /proc/$$/environ

if [ ! -e "$ini" ]; then
    mkdir -p "$saved"
    env "${without_variables[@]}" $image_entrypoint true
elif [ ! -d "$saved" ]; then
    # An existing app.ini already contains the variables' values, so there is nothing to restore.
    replace "$ini.original" < "$ini"
    mkdir -p "$saved.new"
    for name in "${!variables[@]}"; do : > "$saved.new/$name"; done
    # Earlier versions of this module recorded only these two settings.
    for name in storage__STORAGE_TYPE mailer__ENABLED; do
        marker=${ini%/*}/${name%__*}-given
        [ ! -e "$marker" ] || mv "$marker" "$saved.new/GITEA__$name"
    done
    mv "$saved.new" "$saved"
fi

for file in "$saved"/*; do
    [ -z "${variables[${file##*/}]-}" ] || continue
    find_setting "${file##*/}"
    IFS= read -rd '' previous < "$file" || true
    [ -z "$setting" ] || printf %s "$before$previous$after" | replace "$ini"
    rm "$file"
done
for name in "${!variables[@]}"; do
    [ ! -e "$saved/$name" ] || continue
    find_setting "$name"
    printf %s "$setting" | replace "$saved/$name"
done

if [[ -v MESH_PUBLIC && ${GITEA__server__SSH_DOMAIN-} == "$MESH_PUBLIC" ]]; then
    GITEA__server__SSH_DOMAIN=$(ssh_host)
fi

exec $image_entrypoint "$@"
