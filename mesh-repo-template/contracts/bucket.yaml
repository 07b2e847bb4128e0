contract: bucket
about: An S3 bucket and an access key restricted to it.
fields:
  host:       {type: string, format: hostname}
  port:       {type: integer, minimum: 1, maximum: 65535}
  region:     {type: string}
  bucket:     {type: string, minLength: 3, maxLength: 63, pattern: '[a-z0-9][a-z0-9.-]+'}
  access-key: {type: string, minLength: 3, maxLength: 20}
  secret-key: {type: string, secret: true, minLength: 40, maxLength: 40, pattern: '[A-Za-z0-9]+'}
credential: {login: access-key, secret: secret-key, by: vault, rotation: two, check: s3}
