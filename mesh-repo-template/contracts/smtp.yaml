contract: smtp
about: An SMTP account for sending mail over implicit TLS.
fields:
  host:     {type: string, format: hostname}
  port:     {type: integer, minimum: 1, maximum: 65535}
  sender:   {type: string}
  domain:   {type: string, format: hostname}
  from:     {type: string, format: email, derived: '{sender}@{domain}'}
  user:     {type: string}
  password: {type: string, secret: true, minLength: 24, pattern: '[A-Za-z0-9]+'}
credential: {login: user, secret: password, by: vault, rotation: two, check: none}
