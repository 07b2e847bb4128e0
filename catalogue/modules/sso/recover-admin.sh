#!/bin/bash
# Usage: recover-admin [USER]. Turn USER into an enabled administrator with a temporary password and no second factor.
set -euo pipefail

name=${1:-admin}
sql() { sqlite3 -bail -cmd '.timeout 10000' /data/sso.db "$1"; }

id=
if [[ $name =~ ^[A-Za-z0-9_.-]+$ ]]; then
    id=$(sql "SELECT id FROM user WHERE type = 0 AND lower_name = lower('$name')")
fi
if [ -z "$id" ]; then
    echo "there is no user '$name'; run recover-admin with one of these names:" >&2
    sql 'SELECT name FROM user WHERE type = 0 ORDER BY name' >&2
    exit 1
fi

# The command line accepts a password only as an argument, which other processes can read, so use the API.
sql "UPDATE user SET is_admin = TRUE, is_active = TRUE, prohibit_login = FALSE, must_change_password = FALSE
    WHERE id = $id; DELETE FROM access_token WHERE uid = $id"
token=$(gitea admin user generate-access-token --username "$name" --scopes write:admin --raw)
password=$(head -c 18 /dev/urandom | base64)
curl --silent --show-error --fail --output /dev/null --unix-socket /data/socket/http.sock --config - \
    --request PATCH "http://localhost/api/v1/admin/users/$name" <<END
header = "Authorization: token $token"
json = {"source_id":0,"login_name":"$name","password":"$password","must_change_password":true}
END

# A lost device may still be signed in. Sessions are not stored by user, so all of them end.
sql "DELETE FROM two_factor WHERE uid = $id; DELETE FROM webauthn_credential WHERE user_id = $id;
    DELETE FROM access_token WHERE uid = $id; DELETE FROM auth_token WHERE user_id = $id; DELETE FROM session"
echo "Temporary password of $name: $password"
