"""A podman program whose volumes are the folders in `volumes`."""

PODMAN = """#!/bin/sh
case "$1 $2" in
  "volume exists") test -d "{volumes}/$3" ;;
  "volume inspect") echo "{volumes}/$4" ;;
  ps*) cat "{volumes}/users" 2>/dev/null || true ;;
esac
"""
