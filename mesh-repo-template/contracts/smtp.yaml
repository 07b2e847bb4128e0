contract: smtp
about: An SMTP account for sending mail over implicit TLS.
automatic: true
asks:
  # Set this if the consumer trusts the field `certificate`. A provider with a private certificate accepts no others.
  trusts-certificate: {type: boolean, default: false}
fields:
  host:     {type: string, format: hostname}
  port:     {type: integer, minimum: 1, maximum: 65535}
  sender:   {type: string}
  domain:   {type: string, format: hostname}
  from:     {type: string, format: email, derived: '{sender}@{domain}'}
  user:     {type: string}
  password: {type: string, secret: true, minLength: 24, pattern: '[A-Za-z0-9]+'}
  # The server's self-signed certificate in PEM format, or empty if a public authority signed it. Its subject is
  # `CN=gitmesh mail relay`, which OpenSSL and Go find at /etc/ssl/certs/2162829d.0.
  certificate: {type: string, lines: many, maxLength: 8192, default: ''}
credential: {login: user, secret: password, by: vault, rotation: two, check: none}
