#!/bin/sh
# Creates the tables and the user `admin` before the wiki is reachable, and migrates the tables after an upgrade.
set -eu

# The installer creates the main page last, so an installation without pages is unfinished.
# shellcheck disable=SC2016 # the variables are PHP's
pages=$(php -r '
    $password = file_get_contents(getenv("DB_PASSWORD_FILE"));
    $db = new mysqli(getenv("DB_SERVER"), getenv("DB_USER"), $password, getenv("DB_NAME"));
    echo $db->query("SHOW TABLES LIKE \"page\"")->num_rows ? $db->query("SELECT 1 FROM page LIMIT 1")->num_rows : 0;
') || { echo "$pages" >&2; exit 1; }

if [ "$pages" = 0 ]; then
    # The installer refuses to run if it finds settings. The settings that it writes are discarded.
    env -u MW_CONFIG_FILE php maintenance/run.php install --confpath /tmp --server "$SITE_URL" --scriptpath '' \
        --dbserver "$DB_SERVER" --dbname "$DB_NAME" --dbuser "$DB_USER" --dbpassfile "$DB_PASSWORD_FILE" \
        --passfile /run/secrets/admin Wiki admin
fi
php maintenance/run.php update --quick --quiet
