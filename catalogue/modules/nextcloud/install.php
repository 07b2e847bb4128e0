<?php
// Runs `occ maintenance:install` without showing the passwords in the process list.
$argv = $_SERVER['argv'] = [
    'occ',
    'maintenance:install',
    '--no-interaction',
    '--database=pgsql',
    '--database-host=' . getenv('NC_dbhost'),
    '--database-name=' . getenv('NC_dbname'),
    '--database-user=' . getenv('NC_dbuser'),
    '--database-pass=' . getenv('NC_dbpassword'),
    '--admin-user=admin',
    '--admin-pass=' . file_get_contents('/run/secrets/admin'),
];
$argc = $_SERVER['argc'] = count($argv);
// Nextcloud derives its web root from the script's location.
$_SERVER['SCRIPT_NAME'] = $_SERVER['SCRIPT_FILENAME'] = '/var/www/html/occ';
require '/var/www/html/console.php';
