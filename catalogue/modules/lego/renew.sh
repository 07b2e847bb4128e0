#!/bin/sh
# Keeps /data/current.pem valid for $NAMES. Until the next attempt is due, it repeats the last result, so that
# a failure stays visible and frequent retries do not exhaust the certificate authority's rate limits.
#
# With --check-settings, it tries changed settings at once, and accepts those that have worked before.
set -eu
umask 077
cd /data

credentials=/run/secrets/credentials
check_seconds=43200
first_retry_seconds=900
retry_seconds=3600

digest() { sha256sum | cut -c1-16; }

# Prints NAME=value lines without comments, carriage returns, `export` and quotes. Values are never expanded.
read_credentials() {
    { cat $credentials; echo; } |
        sed -E -e 's/^[[:space:]]*(export +)?//; s/[[:space:]]+$//; /^(#|$)/d; s/ *= */=/' \
            -e "s/^([^=]*=[^\"'][^[:space:]]*)[[:space:]]+#.*/\\1/" \
            -e "s/^([^=]*=)(\"([^\"]*)\"|'([^']*)')([[:space:]]+#.*)?\$/\\1\\3\\4/"
}

# Some providers put the token into a URL, and lego's errors quote that URL. Only the shell handles the
# values, because other users of the node can read a program's arguments.
redact() {
    while IFS= read -r line || test -n "$line"; do
        while IFS= read -r variable; do
            value=${variable#*=} hidden=
            while test ${#value} -ge 6 && test "${line#*"$value"}" != "$line"; do
                hidden="$hidden${line%%"$value"*}[${variable%%=*}]"
                line=${line#*"$value"}
            done
            line=$hidden$line
        done <<END
$variables
END
        printf '%s\n' "$line" | sed -E 's/(https?:[^ ?]*)\?[^ ]*/\1/g'
    done
}

run_lego() {
    while IFS= read -r variable; do export "${variable?}"; done <<END
$variables
END
    # lego would keep an unexpired certificate from another authority, such as the staging one.
    store=lego/$(echo "${LEGO_SERVER-} $NAMES" | digest)
    # lego saves a new account before it checks the provider, and never registers that account afterwards.
    grep -qs '"status": *"valid"' "$store"/accounts/*/*/account.json || rm -rf "$store/accounts"
    # Resolvers cache the absence of the TXT record, so wait only for the zone's own servers.
    test -n "${LEGO_DNS_PROPAGATION_WAIT-}" || export LEGO_DNS_PROPAGATION_DISABLE_RNS=true

    /lego run --accept-tos --pem --no-random-sleep --path "$store" --domains "${NAMES%,}" || return
    cp "$store"/certificates/*.pem next.pem && sync next.pem && mv next.pem current.pem
}

variables=$(read_credentials)
if printf '%s\n' "$variables" | grep -qvE '^[A-Z][A-Z0-9_]*=[^=]'; then
    echo "each line of the credentials must be NAME=value, with the names at https://go-acme.github.io/lego/dns/"
    exit 1
fi

exec 9> lock
flock 9
test -s current.pem || rm -f settings-work
if test "${1-}" = --check-settings; then
    settings=$(env | grep -v ^HOSTNAME= | sort | cat - $credentials | digest)
    grep -qsx "$settings" settings || rm -f last-attempt settings-work
    echo "$settings" > settings
    # A server often boots before its router, so leave a due renewal to the scheduled job.
    test ! -e settings-work || exit 0
fi

result=none attempted=0 delay=0
test ! -s last-attempt || read -r result attempted delay < last-attempt
elapsed=$(($(date +%s) - attempted))
# The elapsed time is negative if the clock was ahead.
if test $elapsed -ge 0 && test $elapsed -lt "$delay"; then
    if test "$result" = failed; then
        cat last-attempt.log
        exit 1
    fi
    test ! -e settings-work || exit 0
fi

# As a container's first process, the shell receives only trapped signals, and only while it is in `wait`.
trap 'exit 143' TERM
rm -f succeeded
{ run_lego && : > succeeded; } 2>&1 | redact | tee last-attempt.log &
wait

if test -e succeeded; then
    mv succeeded settings-work
    echo "succeeded $(date +%s) $check_seconds" > last-attempt
    exit 0
fi
delay=$first_retry_seconds
test "$result" != failed || delay=$retry_seconds
echo "lego retries after 15 minutes, then hourly; to retry now, add a comment to the credentials and supply them again" |
    tee -a last-attempt.log
echo "failed $(date +%s) $delay" > last-attempt
exit 1
