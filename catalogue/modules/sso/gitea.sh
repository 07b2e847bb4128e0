#!/bin/sh
# Run Gitea's command line with the configuration that start.sh writes.
exec /app/gitea/gitea --work-path /data --custom-path /opt/mesh/custom --config /dev/shm/app.ini "$@"
