#!/bin/sh
# The image runs this hook before every start of Apache, and exits if it fails.
set -eu
cd /var/www/html

# The image's own installer runs only once. If it is interrupted, the next start serves the set-up page.
grep -qs "'installed' => true" config/config.php || php /opt/mesh/install.php
cat /opt/mesh/mesh.config.php > config/mesh.config.php

configure_sign_on() {
    if [ -n "${MESH_SSO_CLIENT_ID-}" ]; then
        touch config/mesh-sso
        php occ app:enable user_oidc &&
            php occ user_oidc:provider 'single sign-on' \
                --clientid="$MESH_SSO_CLIENT_ID" --clientsecret-file="$MESH_SSO_CLIENT_SECRET_FILE" \
                --discoveryuri="$MESH_SSO_DISCOVERY_URL" --scope="$MESH_SSO_SCOPES"
    elif [ -e config/mesh-sso ]; then
        # Keep the provider's entry, because its users' IDs are derived from it.
        php occ app:disable user_oidc && rm config/mesh-sso
    fi
}

# An unreachable app store must not stop Nextcloud.
configure_sign_on || echo 'single sign-on could not be configured; restart Nextcloud to try again' >&2
