# shellcheck shell=sh
# Read by the image's own start script, at each start. What was once saved at /admin counts in Vaultwarden before
# what it is given: a token that was rotated would go on opening that page. So nothing is left saved of what the
# mesh gives, or gave at the last start; all other settings stay.
unsave() { sed -i -E "s/^( *\"($1)\": ).*[^,](,?)\$/\1null\3/" /data/config.json; }

given=$(env | sed -nE 's/_FILE=/=/; s/^(ADMIN_TOKEN|DOMAIN|IP_HEADER|SMTP_[A-Z]+|SSO_[A-Z_]+)=.*/\1/p' | tr 'A-Z\n' 'a-z|')
if [ -f /data/config.json ]; then
    unsave "$given$(cat /data/given-by-mesh 2> /dev/null || echo -)"
    # Vaultwarden does not start with a second factor by mail and no way to send it.
    if [ -z "${SMTP_HOST-}" ] && ! grep -qE '^ *("smtp_host": "[^"]|"use_sendmail": true)' /data/config.json; then
        unsave '_enable_email_2fa|email_2fa_auto_fallback|email_2fa_enforce_on_verified_invite'
    fi
fi
echo "${given%|}" > /data/given-by-mesh
