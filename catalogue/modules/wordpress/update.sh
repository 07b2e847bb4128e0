#!/bin/bash
# The image copies WordPress only into an empty directory. Update an older installation to the image's version.
set -euo pipefail

image=/usr/src/wordpress
version_file=wp-includes/version.php
unfinished=.gitmesh-update-unfinished
cd /var/www/html

version_in() { sed -n "s/^.wp_version = '\(.*\)';.*/\1/p" "$1/$version_file"; }
# A tilde sorts a pre-release such as 7.2-RC1 before its release.
is_older() { ! printf '%s\n' "$2" "$1" | tr - '~' | sort --version-sort --check=quiet; }
installed=$(version_in .)
offered=$(version_in $image)

# WordPress also updates itself, and must not be downgraded.
if [ ! -e $unfinished ]; then
    is_older "$installed" "$offered" || exit 0
elif is_older "$offered" "$installed"; then
    echo "an update of WordPress was interrupted; deploy an image with version $installed or later" >&2
    exit 1
fi

echo "updating WordPress from $installed to $offered"
touch $unfinished
sync .
tar --create --directory $image --exclude=./{wp-content,wp-config.php,.htaccess,$version_file} . |
    tar --extract --no-overwrite-dir
# Code that the release removed would otherwise stay reachable.
find wp-admin wp-includes -type f -name '*.php' | while IFS= read -r file; do
    [ -e "$image/$file" ] || rm "$file"
done
# One rename changes the version and ends the update. Until then, the previous image can restore its files.
cp $image/$version_file $unfinished
sync --file-system .
mv $unfinished $version_file
sync --file-system .
