"""Container runtimes: the protocol in `base`, the `files` runtime, and podman under systemd."""
