"""The Caddy adapter, which serves routes and certificates. Start with `adapter`."""
