"""Debian's WordPress.

Emulates the first copy to /var/www/html and the docker-ensure-installed.sh command of
https://github.com/docker-library/wordpress/blob/bf223d1c2087/docker-entrypoint.sh

Emulates WORDPRESS_DB_HOST, WORDPRESS_DB_NAME, WORDPRESS_DB_USER, WORDPRESS_DB_PASSWORD_FILE,
WORDPRESS_CONFIG_EXTRA and the detection of HTTPS in
https://github.com/docker-library/wordpress/blob/bf223d1c2087/wp-config-docker.php
"""

from tests.apps.image import AppImage
from tests.apps.php_image import with_apache

_INSTALL = '#!/bin/sh -e\n[ -e index.php ] || cp -r /usr/src/wordpress/. .\nexec "$@"\n'
_CONFIG = """\
<?php
foreach (['DB_HOST', 'DB_NAME', 'DB_USER'] as $name) define($name, getenv("WORDPRESS_$name"));
define('DB_PASSWORD', file_get_contents(getenv('WORDPRESS_DB_PASSWORD_FILE')));
define('DB_CHARSET', 'utf8mb4');
$table_prefix = 'wp_';
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') $_SERVER['HTTPS'] = 'on';
eval(getenv('WORDPRESS_CONFIG_EXTRA'));
require_once ABSPATH . 'wp-settings.php';
"""
IMAGES = {
    "docker.io/library/wordpress": with_apache(
        AppImage(
            debian=("wordpress", "wordpress-theme-twentytwentyfive", "apache2", "libapache2-mod-php"),
            files={
                "usr/local/bin/docker-ensure-installed.sh": _INSTALL,
                "usr/share/wordpress/wp-config.php": _CONFIG,
                "usr/share/wordpress/.htaccess": "FallbackResource /index.php\n",
            },
            run="cp -rL /usr/share/wordpress /usr/src/",
        )
    )
}
