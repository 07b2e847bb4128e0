contract: mariadb-database
about: A MariaDB database on which its consumer has all privileges.
fields:
  host:     {type: string, format: hostname}
  port:     {type: integer, minimum: 1, maximum: 65535}
  database: {type: string, maxLength: 64}
  user:     {type: string, maxLength: 32}
  password: {type: string, secret: true, minLength: 24, pattern: '[A-Za-z0-9]+'}
  url:      {type: string, secret: true, derived: 'mysql://{user}:{password}@{host}:{port}/{database}'}
credential: {login: user, secret: password, by: vault, rotation: two, check: mariadb}
