contract: amqp-vhost
about: A virtual host on an AMQP 0-9-1 broker, with a login that has full access to it.
fields:
  host:     {type: string, format: hostname}
  port:     {type: integer, minimum: 1, maximum: 65535}
  vhost:    {type: string}
  user:     {type: string}
  password: {type: string, secret: true, minLength: 24, pattern: '[A-Za-z0-9]+'}
  url:      {type: string, secret: true, derived: 'amqp://{user}:{password}@{host}:{port}/{vhost}'}
credential: {login: user, secret: password, by: vault, rotation: two, check: amqp}
