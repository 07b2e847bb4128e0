"""Debian's MediaWiki. The upstream image reads no variables.

https://github.com/wikimedia/mediawiki-docker/blob/618c79d4d0af/1.43/apache/Dockerfile
"""

from tests.apps.image import AppImage
from tests.apps.php_image import with_apache

IMAGES = {
    "docker.io/library/mediawiki": with_apache(
        AppImage(
            debian=("mediawiki", "apache2", "libapache2-mod-php", "php-mysql", "php-apcu"),
            files={"etc/apache2/conf-enabled/short-url.conf": "FallbackResource /index.php\n"},
            run="a2disconf mediawiki && rmdir /var/www/html && ln -s /usr/share/mediawiki /var/www/html",
        )
    )
}
