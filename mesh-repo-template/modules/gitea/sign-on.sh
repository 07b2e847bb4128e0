#!/bin/bash
# Create, update or disable Gitea's authentication source `sso`. Gitea has no API for sources, and its command line
# would expose the client secret as an argument. This script therefore posts the form of a temporary server.
set -euo pipefail
umask 077

client=/run/secrets/sso
applied=/etc/gitea/sso-applied
server=http://127.0.0.1:3000

id=$(gitea admin auth list | sed -n 's/^\([0-9][0-9]*\)[[:space:]]*sso[[:space:]]*OAuth2.*/\1/p')
if [ -d $client ]; then
    wanted=$(cat $client/* | sha256sum)
    if [ -n "$id" ] && [ -e $applied ] && [ "$(< $applied)" = "$wanted" ]; then exit; fi
    fields=(--data is_active=on --data-urlencode "oauth2_key@$client/id" --data-urlencode "oauth2_secret@$client/secret")
elif [ -n "$id" ]; then
    # Deleting the source would unlink its users.
    fields=()
else
    exec rm $applied
fi

# This server trusts a header, so it listens only inside the job's container.
cat /etc/gitea/app.ini - > /dev/shm/app.ini << END

[server]
PROTOCOL = http
HTTP_ADDR = 127.0.0.1
ROOT_URL = $server
START_SSH_SERVER = false
[service]
ENABLE_REVERSE_PROXY_AUTHENTICATION = true
[security]
REVERSE_PROXY_AUTHENTICATION_USER = X-User
TWO_FACTOR_AUTH =
END
admins=$(gitea admin user list --admin | sed -n 's/^[0-9][0-9]* *\([^ ]*\) .*/\1/p')
gitea --config /dev/shm/app.ini web &
trap 'kill $!; wait' EXIT
curl --silent --output /dev/null --retry 60 --retry-delay 1 --retry-connrefused $server/api/healthz

form() {
    curl --silent --show-error --header "X-User: $admin" --cookie "/dev/shm/$admin.jar" \
        --cookie-jar "/dev/shm/$admin.jar" "$@" "$server/-/admin/auths/${id:-new}"
}

# The form resets omitted fields, including the group restrictions that an administrator has set.
keep_settings() {
    local name value
    for name in oauth2_{icon_url,scopes,required_claim_{name,value},{group,full_name,ssh_public_key}_claim_name} \
        oauth2_{admin_group,restricted_group,group_team_map}; do
        [[ $page =~ name=\"$name\"[^\>]*\ value=\"([^\"]*) || $page =~ \<textarea\ name=\"$name\"[^\>]*\>([^\<]*) ]] ||
            continue
        value=$(sed "s/&#34;/\"/g; s/&#39;/'/g; s/&#43;/+/g; s/&lt;/</g; s/&gt;/>/g; s/&amp;/\&/g" <<< "${BASH_REMATCH[1]}")
        fields+=(--data-urlencode "$name=$value")
    done
    for name in oauth2_group_team_map_removal=on is_sync_enabled=on two_factor_policy=skip; do
        if [[ $page =~ name=\"${name%=*}\"[^\>]*checked ]]; then fields+=(--data "$name"); fi
    done
}

# Disabled administrators do not get the form.
for admin in $admins; do
    page=$(form)
    [[ $page == *oauth2_secret* && $page =~ name=\"_csrf\"\ value=\"([^\"]*) ]] || continue
    token=${BASH_REMATCH[1]}
    keep_settings
    status=$(form --output /dev/null --write-out '%{http_code}' --data @- "${fields[@]}" \
        --data "type=6&name=sso&oauth2_provider=openidConnect" \
        --data "open_id_connect_auto_discovery_url=$server/assets/sso.json" <<< "_csrf=$token")
    [ "$status" = 303 ] || break
    if [ -d $client ]; then echo "$wanted" > $applied; else rm $applied; fi
    exit
done
echo 'Gitea did not save the authentication source "sso"; check that it has an active administrator' >&2
exit 1
