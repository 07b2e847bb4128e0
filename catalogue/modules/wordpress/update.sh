#!/bin/bash
# The image copies WordPress only into an empty directory. Update an older installation to the image's version.
set -euo pipefail

image=/usr/src/wordpress
version_file=wp-includes/version.php
cd /var/www/html

version_in() { sed -n "s/^.wp_version = '\(.*\)';.*/\1/p" "$1/$version_file"; }
installed=$(version_in .)
offered=$(version_in $image)
# WordPress also updates itself, and must not be downgraded.
if printf '%s\n' "$offered" "$installed" | sort --version-sort --check=quiet; then exit 0; fi

echo "updating WordPress from $installed to $offered"
tar --create --directory $image --exclude=./{wp-content,wp-config.php,.htaccess,$version_file} . |
    tar --extract --no-overwrite-dir
# Code that the release removed would otherwise stay reachable.
find wp-admin wp-includes -type f -name '*.php' | while IFS= read -r file; do
    [ -e "$image/$file" ] || rm "$file"
done
# The version changes last, so an interrupted update is repeated.
sync --file-system .
cp $image/$version_file $version_file
