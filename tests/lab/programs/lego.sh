#!/bin/sh
# Runs Debian's lego 4.9 with the command line of lego 5, which no distribution packages.
# The options, variables and account handling follow cmd/cmd_run.go and cmd/internal in go-acme/lego v5.3.1.
set -euf
test "$1" = run
shift
options='' renew_options=''
while test $# -gt 0; do
    case $1 in
    --accept-tos | --pem) options="$options $1" ;;
    --no-random-sleep) renew_options=$1 ;;
    --path) store=$2 && shift ;;
    --domains) options="$options $(echo ",$2" | sed 's/,/ --domains=/g')" && shift ;;
    *) exit 2 ;;
    esac
    shift
done
test -z "${LEGO_DNS_PROPAGATION_WAIT-}" || options="$options --dns.disable-cp"

# lego 5 cannot use an account that an earlier run created but did not register.
if test -d "$store/accounts" && ! grep -qr '"status"' "$store/accounts"; then
    echo 'resolve account by key: accountDoesNotExist'
    exit 1
fi

command=run
if grep -qrs 'BEGIN CERTIFICATE' "$store/certificates"; then
    command="renew $renew_options --days=${LEGO_RENEW_DAYS-30}"
fi
# shellcheck disable=SC2086 # the variables hold several words
exec /usr/bin/lego --email=test@example.org --server="$LEGO_SERVER" --dns="$LEGO_DNS" \
    --dns.resolvers="$LEGO_DNS_RESOLVERS" --path="$store" $options $command
