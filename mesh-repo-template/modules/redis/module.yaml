module: redis
about: A Redis server that gives each consumer a login, a key prefix and a database number.
requires:
  admin: {module: secret, takes: apply}
  data:  {host: directory, owner: '999:999', mode: '0750'}
  tcp:   {host: port, listens: 6379}
containers:
  redis:
    image: docker.io/library/redis:8.12.2@sha256:1a83f8503a70bf0197c8a1dbf96a12ade5954714e9170955cc6e9159431b7a71
    versions: {from: '8.12.2', to: '8'}
    maintained: {'8.2': '2030-09-01'}
    upgrade: {minor: automatic}
    user: '999:999'
    keep-capabilities: []
    command: [redis-server, --dir, /data, --aclfile, /data/users.acl, --appendonly, 'yes']
    mounts:
      /data: data
    publish: [tcp]
    health: {tcp: tcp, within: 30s}
jobs:
  # Redis cannot read its password from a file, so write the password's hash to the ACL file.
  first-user:
    at: init
    like: redis
    files:
      /run/secrets/admin: '${admin:value}'
    command:
      - sh
      - -c
      - |
        set -e
        test ! -s /data/users.acl || exit 0
        digest=$(sha256sum < /run/secrets/admin | head -c 64)
        echo "user default on #$digest ~* &* +@all" > /data/users.acl
  # Redis ignores snapshots in append-only mode. If only a snapshot exists, from an adopted server or a backup,
  # convert it to an append-only file as described in the Redis manual.
  snapshot:
    at: init
    like: redis
    command:
      - sh
      - -c
      - |
        set -e
        test -s /data/dump.rdb || exit 0
        test ! -e /data/appendonlydir/appendonly.aof.manifest && test ! -e /data/appendonly.aof || exit 0
        ask() { redis-cli -s /tmp/snapshot.sock "$@"; }
        docker-entrypoint.sh redis-server --dir /data --save '' --port 0 --unixsocket /tmp/snapshot.sock &
        until ask ping | grep -q PONG; do kill -0 $!; sleep 0.2; done
        ask config set appendonly yes
        while ask info persistence | grep -Eq '^aof_rewrite_(in_progress|scheduled):1'; do sleep 0.2; done
        ask info persistence | grep -q '^aof_last_bgrewrite_status:ok'
        ask shutdown
  # A power cut can leave trailing zeros in the append-only file. Redis accepts a truncated file but not zeros, so remove them.
  # An intact file ends in a newline. A file that is still growing belongs to a running server and is skipped.
  power-cut:
    at: init
    like: redis
    command:
      - sh
      - -c
      - |
        set -e
        for file in /data/appendonlydir/*.incr.aof; do
          test -s "$file" || continue
          test "$(tail -c 1 "$file" | tr -d '\1-\377' | wc -c)" = 1 || continue
          size=$(stat -c %s "$file") zeros=$(tr '\1-\377' '\n' < "$file" | tail -n 1 | tr -d '\n' | wc -c)
          sleep 1
          test "$size" != "$(stat -c %s "$file")" || truncate -s "$((size - zeros))" "$file"
        done
provides:
  redis:
    serves:
      host: '${tcp:host}'
      port: '${tcp:port}'
      prefix: '${consumer:as}:'
    answers: [db]
    provisioner: {adapter: redis, at: tcp, login: default, admin: admin}
