#!/bin/sh
# Succeed if the reader listens, and the writer listens or has made way for the clean-up.
set -u
run=/var/lib/registry/run

# A socket's file outlives a crash, so ask the kernel.
is_listening() {
    grep -qF "$run/$1.sock" /proc/net/unix
}

# See serve.sh for the lock. Any other status means that flock itself has failed.
is_cleaning() {
    flock -n -s "$run/cleaning" true
    [ $? = 1 ]
}

is_listening reader && { is_listening writer || is_cleaning; }
