"""Debian's Apache and PHP, arranged like the official `php:apache` image.

https://github.com/docker-library/php/blob/master/8.3/trixie/apache/Dockerfile
"""

from dataclasses import replace

from tests.apps.image import AppImage

_FILES = {
    "usr/local/bin/apache2-foreground": "#!/bin/sh\n. /etc/apache2/envvars\nexec apache2 -DFOREGROUND\n",
    "etc/apache2/conf-enabled/docker-php.conf": "<Directory /var/www/>\nAllowOverride All\n</Directory>\n",
}
_RUN = """
a2enmod rewrite
rm /var/www/html/index.html
install -d -m 1777 /run/apache2 /run/lock/apache2 /var/log/apache2
for each in /var/log/apache2/*.log; do ln -sf /dev/stderr $each; done
"""


def with_apache(image: AppImage) -> AppImage:
    """Return the image with a web server for /var/www/html."""
    return replace(
        image,
        files={**_FILES, **image.files},
        run=_RUN + image.run,
        changes=(
            "WORKDIR /var/www/html",
            "STOPSIGNAL SIGWINCH",
            'CMD ["apache2-foreground"]',
            *image.changes,
        ),
    )
