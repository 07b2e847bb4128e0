#!/bin/sh
# Run a read-only registry, and a writable one that makes way for clean.sh.
#
# The clean-up locks `cleaning` to stop the writer, and gets `writing` once the writer has exited. Unlike marker
# files, locks cannot outlive a crash or return with a backup.
set -eu
mkdir -p /var/lib/registry/run
cd /var/lib/registry/run

while :; do
    flock -s cleaning true
    (flock 9 && exec registry serve /etc/distribution/writer.yml) 9> writing &
    writer=$!
    while sleep 2 && kill -0 "$writer" && flock -n -s cleaning true; do :; done
    kill "$writer" || true
    wait "$writer" || true
done &

exec registry serve /etc/distribution/reader.yml
