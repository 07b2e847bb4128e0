# Sources: DOCUMENTATION.md and Dockerfile in https://github.com/Kozea/Radicale
#
# Each user sees only their own calendars and address books. To add a user or change a password:
#   gitmesh exec radicale -- set-password alice
# To remove a user, delete their line from /var/lib/radicale/users.
#
# Calendar clients cannot follow a sign-in page, so leave `web.sign-in` off. Radicale's mail hook is not wired,
# because uploading a calendar would mail the attendees of its events.
module: radicale
about: A CalDAV and CardDAV server for calendars and contacts.
admin-user: admin
requires:
  web:   {module: route, upstream: '${http:address}'}
  # The password of the user `admin`. It is applied at every start, so change it with `gitmesh rotate`.
  admin: {module: secret}
  data:  {host: directory, owner: '1000:1000', mode: '0700'}
  http:  {host: port, listens: 5232}
containers:
  radicale:
    image: ghcr.io/kozea/radicale:3.9.4
    versions: {from: '3.9', to: '3'}
    user: '1000:1000'
    keep-capabilities: []
    entrypoint: [sh, -c]
    command: ['set-password admin < /run/secrets/admin && exec /app/bin/python /app/bin/radicale']
    files:
      /usr/local/bin/set-password: {from: set-password.py, mode: '0555'}
      /run/secrets/admin: '${admin:value}'
      /etc/radicale/config:
        ini:
          server:  {hosts: '0.0.0.0:5232'}
          auth:    {type: htpasswd, htpasswd_filename: /var/lib/radicale/users, htpasswd_encryption: bcrypt, cache_logins: 'true'}
          rights:  {type: owner_only}
          storage: {filesystem_folder: /var/lib/radicale/collections}
    mounts:
      /var/lib/radicale: data
    publish: [http]
    health: {http: {port: http, path: /.web/}, within: 60s}
