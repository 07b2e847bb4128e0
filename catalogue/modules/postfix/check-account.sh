#!/bin/bash
# Fail if the mail account rejects the login or delays mail. `gitmesh status` shows the output.
# shellcheck disable=SC2016 # messages quote commands in backticks
set -euo pipefail

retry='After a correction, this result remains until the next check, in about five minutes.'
fail() {
    printf '%s\n' "$@" "$retry" >&2
    exit 1
}

# A failed init job stays failed until the next start, so it must ignore outages of settings that have worked.
settings=$({ cat /run/secrets/{account,authority} 2> /dev/null || true; echo "$TLS"; } | sha256sum)
if [ "${1-}" = --new-settings ]; then
    if grep -qsxF "$settings" /data/working-settings; then exit 0; fi
    retry='To test the same settings again, run `gitmesh restart postfix`.'
fi

# The job can start together with the container.
for _ in {1..60}; do
    if (: < /dev/tcp/127.0.0.1/465) 2> /dev/null; then break; fi
    sleep 1
done

delayed=$(find /data/queue/deferred -type f | wc -l)
# Providers limit logins, so a working account is tested only hourly.
[[ $delayed != 0 || -z $(find /tmp -name account-works -mmin -60) ]] || exit 0

scheme=smtp
[ "$(postconf -h smtp_tls_wrappermode)" = no ] || scheme=smtps
credential=$(sed 's/^[^ ]* //; s/[\\"]/\\&/g' /run/secrets/account)
error=$(curl --silent --show-error --max-time 30 --noproxy '*' --ssl-reqd --cacert "$(postconf -h smtp_tls_CAfile)" \
    --login-options 'AUTH=PLAIN;AUTH=LOGIN' --request NOOP --config - "$scheme://$SERVER:$PORT/${SENDER#*@}" \
    <<< "user = \"$credential\"" 2>&1) || case $? in
    67) fail "$SERVER rejected the login of the mail account." \
        'Check the value `user`, or supply the password again with `gitmesh hand`.' ;;
    *) fail "Cannot connect securely to $SERVER:$PORT: ${error%%$'\n'*}" 'Check the values `server`, `port` and `tls`.' ;;
esac
touch /tmp/account-works
(umask 077 && echo "$settings" > /data/working-settings)
[ "${1-}" != --new-settings ] || exit 0

# The server's replies contain recipients' addresses, which must not be published in the node's report.
[ "$delayed" = 0 ] || fail "$SERVER has not accepted $delayed queued message(s)." \
    'Run `gitmesh logs postfix` to see its replies.'
