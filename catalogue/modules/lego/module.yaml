module: lego
about: A wildcard certificate for Caddy through your DNS provider, for servers without open ports.
requires:
  provider:
    operator: {type: string, pattern: '[a-z0-9-]+', description: "lego's code for your DNS provider, such as cloudflare."}
  # The provider's environment variables, as NAME=value lines.
  credentials: {module: secret, source: operator, lines: many}
  # By default there is only the wildcard, because some providers can hold only one TXT record at a time.
  extra-names:
    operator:
      type: string
      pattern: '[a-z0-9*.,-]*'
      description: Host names and wildcards to certify besides *.DOMAIN, separated by commas.
    default: ''
  data:  {host: directory, owner: '0:0', mode: '0700'}
  facts: {mesh: facts}
exceptions:
  1.1.1.1: Cloudflare's public DNS resolver
  8.8.8.8: Google's public DNS resolver
containers:
  lego:
    image: docker.io/goacme/lego:v5.10.3
    versions: {from: '5.7', to: '5'}
    entrypoint: [/bin/sh]
    # The container only hosts the job `renew`.
    command: [-c, 'trap "exit 0" TERM; while :; do sleep 86400 & wait; done']
    env:
      LEGO_DNS: '${provider:value}'
      NAMES: '*.${facts:domain},${extra-names:value}'
      # A home router often answers for the domain itself, which hides the zone and its TXT records.
      LEGO_DNS_RESOLVERS: '1.1.1.1:53,8.8.8.8:53'
      LEGO_LOG_FORMAT: text
    files:
      /opt/mesh/renew: {from: renew.sh, mode: '0555'}
      /run/secrets/credentials: '${credentials:value}'
    mounts:
      /data: data
    # Caddy keeps the previous certificate anyway, and new settings must be retried after a slow DNS update.
    rollback: never
jobs:
  # lego waits up to an hour for the slowest providers.
  obtain: {at: init, like: lego, command: [/opt/mesh/renew, --check-settings], within: 2h}
  # The script decides when lego runs. The short interval keeps the status current.
  renew:  {at: every 5m, in: lego, command: [/opt/mesh/renew], within: 2h}
provides:
  edge-certificate:
    serves: {directory: data, names: '*.${facts:domain},${extra-names:value}'}
