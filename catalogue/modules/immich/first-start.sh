#!/bin/sh
# Creates the administrator through a temporary server that only this container can reach.
set -eu
api=http://127.0.0.1:2283/api
export PGHOST="$DB_HOSTNAME"

sql() {
    echo "$1" | PGPASSWORD=$(cat "$DB_PASSWORD_FILE") \
        psql -qAt -v ON_ERROR_STOP=1 -v email="$ADMIN_EMAIL" -U postgres immich
}

until pg_isready -q -U postgres; do sleep 1; done

if [ -z "$(sql 'SELECT 1 FROM "user" WHERE "isAdmin"' 2> /dev/null)" ]; then
    IMMICH_HOST=127.0.0.1 IMMICH_ALLOW_SETUP=true start.sh &
    until curl -fs -o /dev/null "$api/server/ping"; do
        kill -0 $!
        sleep 1
    done
    curl -fsS -o /dev/null --json @/run/secrets/admin.json "$api/auth/admin-sign-up"
    kill $!
fi

# Mark the account as linked. Otherwise, a single sign-on user with the same address would take it over.
sql "UPDATE \"user\" SET \"oauthId\" = id::text WHERE email = lower(:'email') AND coalesce(\"oauthId\", '') = ''"
