#!/bin/sh
# As Gitea's own image does: each GITEA__section__KEY goes into its configuration.
set -eu
mkdir -p "$GITEA_WORK_DIR/custom/conf"
env | sed -n 's/^GITEA__\([a-z]*\)__/[\1]\n/p' >"$GITEA_WORK_DIR/custom/conf/app.ini"
exec gitea web
