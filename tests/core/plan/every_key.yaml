# An edit for every key of the configuration schemas. See test_every_key.py.
#
# A section names a schema, or one of its shared definitions, and `in` says where the mesh uses it. An entry is the
# key's new value. In its long form, `to` is that value, `shows` is the text that the plan must have instead of it,
# and `given` and `also` are further edits of the same place, before and with the change. `files` edits other files.
# `no-effect` gives the reason why gitmesh neither publishes nor acts on a key.

mesh:
  in: [mesh.yaml]
  mesh: attica
  id: 0f0c2b9e41d84a6fb3a1c05d9e2f6a11
  domain: example.net
  timezone: Europe/Athens
  origin: ssh://git@git.example.net/hellas.git
  mailbox: ssh://git@git.example.net/mail.git
  forge.kind: forgejo
  forge.url: https://git.example.org/acme/other
  forge.host-keys: [git.example.org ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPwxhv95+8XFqwtfwICe7S0o8bWKR24t+j+FFlrTYJ9I]
  deploy.branch: released
  deploy.keep: {to: 5, no-effect: It is accepted but ignored.}
  seats: {to: {the-store: store}, shows: the-store}
  choose: {to: {store: server@sparta}, shows: server@sparta}
  registries.*.mirror: mirror.example.org
  registries.*.credential: relay
  backup.url: s3:https://s3.example.org/two
  backup.host-key:
    given: {backup: {url: 'sftp:backup@example.org:/one', host-key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM}}
    to: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPwxhv95+8XFqwtfwICe7S0o8bWKR24t+j+FFlrTYJ9I
  backup.schedule: '04:30'
  backup.schedules: {to: {app: hourly}, shows: hourly}
  backup.before-release: [app]
  backup.keep.daily: 3
  backup.keep.weekly: 2
  backup.keep.monthly: 6
  backup.exclude: [app.data]
  backup.append-only: true
  backup.bandwidth: 2MB/s
  backup.verify-budget: 5GB
  backup.continuous: 7d
  backup.s3-region: north
  backup.s3-lookup: path
  backup.max-pause: 45s
  isolation: enforce
  shared-secrets: [relay]
  check-images: true
  overview.free-text: true
  behind-proxy: [192.0.2.1]
  request-log: true
  ask-to-deploy: true
  error-excerpts: true
  poll-interval: 15s
  previews.limit: 9
  previews.memory: 256m
  previews.lifetime: 3d
  previews.ci.account: {given: {previews: {ci: {account: bot, services: [app]}}}, to: robot}
  previews.ci.services: {given: {previews: {ci: {account: bot, services: [app]}}}, to: [agent]}
  rollout.first: big
  rollout.then: [big]
  rollout.healthy: 20m
  rollout.skip: [app]
  allow.drop: [athens]
  notify: {to: 'https://ntfy.example.org/topic', shows: ntfy.example.org}
  gitmesh: 0.7.0

node:
  in: [nodes/thebes.yaml]
  address: 10.7.0.99
  was: corinth
  public: thebes.example.org
  interface-addresses: [192.0.2.7]
  ipv6: true
  root: /srv/mesh
  ports.from: 30000
  ports.to: 32000
  ports.reserved: {to: [31005], shows: '31005'}
  labels: [other]
  keys.sign: 'ed25519:4AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA='
  keys.seal: 'x25519:4AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE='
  keys.epoch: 2
  keys.git: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM
  keys.wireguard: 4AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE=
  keys.forge.node-mailbox: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM
  keys.forge.controller: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM
  keys.forge.controller-mailbox: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM
  machine.arch: aarch64
  machine.cpus: 8
  machine.memory: 8000000000
  enrol: 'ed25519:5AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA='
  successor: sparta
  lost-orphans-below: 7
  state.paused.reason: {given: {state: {paused: {reason: disk, until: '2040-01-01'}}}, to: memory}
  state.paused.until: {given: {state: {paused: {reason: disk, until: '2040-01-01'}}}, to: '2041-01-01'}
  wireguard.endpoint:
    files:
      nodes/athens.yaml: {wireguard: {}}
      nodes/sparta.yaml: {wireguard: {}}
    given: {wireguard: {endpoint: 'thebes.example.org:51820'}}
    to: thebes.example.org:51830

assignment:
  in: [assignments/athens/app.yaml]
  module: {at: [assignments/athens/second.yaml], to: probe}
  images: {to: {app: '1.1'}, shows: 'app:1.1'}
  environment: staging
  shared: true
  disposable.of: &preview
    at: [assignments/athens/probe-pr-1.yaml]
    files: {assignments/athens/probe.yaml: {environment: staging}}
    also: {disposable: {of: probe, expires: '2040-01-01T00:00:00Z'}}
    to: probe
  disposable.expires: {<<: *preview, to: '2041-01-01T00:00:00Z'}
  pins: {to: {database: server@sparta}, shows: server@sparta}
  uses: [extra, logs]
  stopped: true
  replicas: {at: [assignments/athens/probe.yaml], files: {assignments/athens/probe.yaml: {}}, to: [thebes]}
  lead-only: {files: {modules/app/module.yaml: {containers: {clock: {like: helper}}}}, to: [clock]}
  auto-use: true
  without: {given: {auto-use: true}, to: [logs]}
  values: {to: {title: Diary}, shows: Diary}
  place: {to: {http: 31500}, shows: '31500'}
  holds:
    files: {mesh.yaml: {seats: {the-store: store}}, modules/server/module.yaml: {seats: [the-store]}}
    at: [assignments/sparta/server.yaml]
    to: [the-store]
  connects: [agent@athens]
  outbound: [192.0.2.0/24]
  grants: [privileged]
  as: {at: [assignments/athens/probe.yaml], to: sensor}
  fresh: [data]
  moved.data: {to: true, shows: moved}
  keys-from:
    files:
      assignments/athens/copy.yaml: {module: app}
      modules/app/module.yaml: {requires: {key: {takes: never}}}
    to: {key: copy_athens}
    shows: copy_athens
  restore.point: &restore {given: {restore: {point: aaaaaaaa, request: 1}}, to: bbbbbbbb}
  restore.request: {<<: *restore, to: 2}
  restore.generation: {<<: *restore, to: 2}
  restore.from: {<<: *restore, files: {assignments/athens/copy.yaml: {module: app}}, to: copy_athens}
  restore.taken: {<<: *restore, to: '2030-01-01 02:00 UTC'}
  restore.trust-dump: {<<: *restore, to: 1}
  restore.logs.*.server: &log
    name: database
    given: {restore: {request: 1, logs: {database: {server: db_athens, snapshot: aaaaaaaa}}}}
    to: db_sparta
  restore.logs.*.generation: {<<: *log, to: 2}
  restore.logs.*.until: {<<: *log, to: '2030-01-01T02:00:00Z'}
  restore.logs.*.snapshot: {<<: *log, to: bbbbbbbb}
  restore.logs.*.database: {<<: *log, to: other}
  restore.only: {<<: *restore, to: [data]}
  from.*.node: &source
    given: {from: {database: {node: athens, engine: docker, container: db, database: app, user: app}}}
    to: sparta
  from.*.engine: {<<: *source, to: podman}
  from.*.container: {<<: *source, to: older}
  from.*.database: {<<: *source, to: older}
  from.*.user: {<<: *source, to: older}
  from.*.password-in: {<<: *source, to: MYSQL_PASSWORD}
  from.*.stop: {<<: *source, to: [older]}

spread:
  in: [spreads/agents.yaml]
  module: {at: [spreads/probes.yaml], also: {label: edge}, to: probe, shows: probe@thebes}
  label: {at: [spreads/probes.yaml], also: {module: probe}, to: edge, shows: probe@thebes}
  every: {also: {label: null}, to: true, shows: agent@thebes}
  except: {to: [sparta], shows: agent@sparta}
  environment: staging
  shared: true
  pins: {to: {logs: server@sparta}, shows: server@sparta}
  uses: [logs]
  auto-use: true
  without: {given: {auto-use: true}, to: [logs]}
  values: {to: {env.MODE: quiet}, shows: quiet}
  place: {to: {cache: /srv/cache}, shows: /srv/cache}
  connects: [server]
  outbound: [192.0.2.0/24]
  grants: [privileged]
  fresh: [cache]

values:
  in: [values/app.yaml]
  mesh: {to: {title: Diary}, shows: Diary}
  labels: {to: {canary: {title: Diary}}, shows: Diary}
  environments: {to: {production: {title: Diary}}, shows: Diary}

rotations:
  in: [rotations.yaml]
  '*': {to: 3, name: app@athens.database}
  abandon: [app@athens.database]
  cut-off: {to: {app@athens.database: []}, shows: cut-off}

reveals:
  in: [reveals.yaml]
  '*': {name: app@athens.key, to: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM}

contract:
  in: [contracts/unused.yaml]
  contract: {to: unused, no-effect: It must repeat the file's name.}
  about: {to: A sentence., no-effect: It is documentation.}
  unique: [size]
  automatic: true
  tls: true
  credential.login: name
  credential.secret: {also: {fields: {token: {type: string, secret: true}}}, to: token}
  credential.by: provider
  credential.rotation: in-place
  credential.max-age: 30d
  credential.check: redis
  asks.*.default: 7
  asks.*.from: {to: operator, shows: from-operator}
  fields.*.secret: true
  fields.*.form: {name: password, to: hex}
  fields.*.lines: {to: many, shows: lines}
  fields.*.derived: {to: '{user}', shows: derived}
  fields.*.hashed.of: {also: {fields: {host: {type: string, secret: true, hashed: {with: bcrypt}}}}, to: password}
  fields.*.hashed.with: {also: {fields: {host: {type: string, secret: true, hashed: {of: password}}}}, to: bcrypt, shows: hashed}
  fields.*.default: local
  '{asks,fields}.*.title': Another
  '{asks,fields}.*.description': A sentence.
  '{asks,fields}.*.type': string
  '{asks,fields}.*.enum': [small]
  '{asks,fields}.*.const': small
  '{asks,fields}.*.examples': [small]
  '{asks,fields}.*.format': hostname
  '{asks,fields}.*.pattern': '[a-z]+'
  '{asks,fields}.*.{minLength,maxLength,minimum,maximum,minItems,maxItems,minProperties,maxProperties}': 17
  '{asks,fields}.*.{items,additionalProperties,propertyNames}': {to: {type: string}, shows: string}
  '{asks,fields}.*.properties': {to: {inner: {type: string}}, shows: inner}
  '{asks,fields}.*.required': [inner]
  '{asks,fields}.*.uniqueItems': true

module:
  in: [modules/app/module.yaml]
  module: {to: app, no-effect: It must repeat the directory's name.}
  about: {to: A sentence., no-effect: It is documentation.}
  admin-user: operator
  front-page.path: /v1/items
  front-page.status: 503
  seats: {at: [modules/server/module.yaml], files: {mesh.yaml: {seats: {the-store: store}}}, to: [the-store]}
  unused: {to: {database: {host: It has a default.}}, also: {containers: {app: {env: {DATABASE: '${database:user}'}}}}, shows: It has a default.}
  exceptions: {to: {example.com: It is the maker's site.}, shows: maker's site}
  restart-on: [/etc/app]
  requires.*.module: {name: spare, also: {requires: {spare: {optional: true, size: 1}}}, to: unused}
  requires.*.narrow: {name: key, to: {value: {minLength: 50}}, shows: '50'}
  requires.*.takes: {name: key, to: never}
  requires.*.optional: {name: spare, also: {requires: {spare: {host: volume}}}, to: true}
  requires.*.as: {name: logs, to: audit}
  requires.*.seat: {name: logs, files: {mesh.yaml: {seats: {the-sink: sink}}}, to: the-sink}
  requires.*.max-age: {name: key, to: 30d}
  requires.*.was: {name: data, to: older}
  requires.*.backup-live: {name: data, to: [uploads]}
  requires.*.host: {name: extra, also: {requires: {extra: {owner: null, mode: null}}}, to: volume}
  requires.*.owner: {name: data, to: '5:5'}
  requires.*.mode: {name: data, to: '0750'}
  requires.*.allow: {name: media, given: {requires: {media: {host: access, allow: read, optional: true}}}, to: write}
  requires.*.listens: {name: http, to: 3001}
  requires.*.number: {name: http, to: 8080}
  requires.*.protocol: {name: http, to: udp}
  requires.*.reach: {name: http, to: public}
  requires.*.mesh: {name: own, also: {containers: {app: {env: {NAME: '${own:as}'}}}}, to: identity}
  requires.*.operator: {name: title, to: {maxLength: 50}, shows: '50'}
  requires.*.default: {name: title, to: Diary}
  containers.*.image: docker.io/library/app:1.1@sha256:…
  containers.*.like: {name: worker, to: helper, shows: worker}
  '{containers,jobs}.*.{entrypoint,command}': [serve]
  '{containers,jobs}.*.user': '5:5'
  '{containers,jobs}.*.workdir': /srv
  '{containers,jobs}.*.reads-as': '6:6'
  '{containers,jobs}.*.keep-capabilities': [CHOWN]
  containers.*.groups: [video]
  '{containers,jobs}.*.after': [helper]
  '{containers,jobs}.*.env': {to: {MODE: quiet}, shows: quiet}
  '{containers,jobs}.*.env-file': {to: {reason: It reads no files., env: {KEY: '${key:value}'}}, shows: app@athens.key}
  '{containers,jobs}.*.files': {to: {/etc/more: {text: second}}, shows: second}
  '{containers,jobs}.*.mounts': {to: {/more: data/more}, shows: data/more}
  '{containers,jobs}.*.when': {to: {extra: {env: {MODE: quiet}}}, shows: quiet}
  containers.*.image-paths: [/usr/share/app]
  jobs.*.image-paths: {to: [/usr/share/app], no-effect: It only silences a refusal.}
  containers.*.hostname: notes
  containers.*.env-from:
    also: {requires: {more: {operator: {type: object, additionalProperties: {type: string}}, default: {MODE: quiet}}}}
    to: more
    shows: quiet
  containers.*.tmpfs: {to: {/tmp: 64m}, shows: 64m}
  containers.*.publish: {name: helper, also: {requires: {side: {host: port, listens: 9100}}}, to: [side], shows: '9100'}
  containers.*.http:
    at: [modules/probe/module.yaml]
    files:
      contracts/route.yaml: {contract: route, asks: {upstream: {type: string}, name: {type: string, from: operator}}, fields: {url: {type: string, derived: 'https://{name}'}}}
      modules/server/module.yaml: {provides: {route: {serves: {}}}}
      assignments/athens/probe.yaml: {values: {web.name: probe.example.org}}
    name: probe
    given: {containers: {probe: {http: 8080}}}
    to: 8081
  containers.*.health.http.port: &check {given: {containers: {app: {health: {http: {port: 3000, path: /}}}}}, to: 3001}
  containers.*.health.http.path: {<<: *check, to: /ready}
  containers.*.health.http.https: {<<: *check, to: true}
  containers.*.health.within: {<<: *check, to: 45s}
  containers.*.health.every: {given: {containers: {app: {health: {command: [check]}}}}, to: 15s}
  containers.*.health.tcp: 3000
  containers.*.health.command: [check]
  containers.*.tty: true
  containers.*.shm: 128m
  containers.*.update: {name: helper, given: {containers: {helper: {health: {tcp: 3000}}}}, to: start-first}
  containers.*.stop.signal: SIGQUIT
  containers.*.stop.within: 45s
  containers.*.stop.drain: {name: helper, given: {containers: {helper: {update: start-first, health: {tcp: 3000}}}}, to: 45s}
  containers.*.limits.memory: 256m
  containers.*.limits.cpus: 3
  containers.*.limits.nofile: 4000
  containers.*.reload.signal: HUP
  containers.*.reload.command: [reload]
  containers.*.reload.only: &each
    at: [modules/server/module.yaml]
    name: server
    given: {containers: {server: {reload: {signal: HUP}, files: {'/etc/users/${consumer:as}': {each: store, text: user}}}}}
    to: consumers
  containers.*.rollback: never
  containers.*.versions.from: &range
    given: {containers: {app: {versions: {from: '0.9', to: '1'}}}}
    to: '1.0'
  containers.*.versions.to: {<<: *range, to: '2'}
  containers.*.maintained: {to: {'1': '2030-01-31'}, shows: '2030-01-31'}
  containers.*.sidecar: true
  containers.*.upgrade.{major,minor,patch}: {to: manual, shows: upgrade.manual}
  containers.*.upgrade.version: {given: {containers: {app: {upgrade: {major: automatic}}}}, to: '1.0'}
  containers.*.network: {files: &granted {assignments/athens/app.yaml: {grants: [host-network, host-pid, privileged, 'cap:NET_ADMIN']}}, name: helper, to: host}
  containers.*.pid: {files: *granted, to: host}
  containers.*.capabilities: {files: *granted, to: [NET_ADMIN]}
  containers.*.privileged: {files: *granted, to: true}
  jobs.*.at: weekly
  jobs.*.within: 45m
  jobs.*.{in,like}: {also: {jobs: {tidy: {image: null}}}, to: app}
  jobs.*.image: docker.io/library/tidy:1.1@sha256:…
  jobs.*.host: {files: *granted, also: {jobs: {tidy: {image: null, command: null}}}, to: [fstrim]}
  provides.*.accepts: {at: &server [modules/server/module.yaml], to: {size: {maximum: 50}}, shows: '50'}
  provides.*.serves: {at: *server, to: {host: db.example.org}, shows: db.example.org}
  provides.*.provisioner.adapter: {at: *server, to: mariadb}
  provides.*.provisioner.login: {at: *server, to: owner}
  provides.*.provisioner.at:
    at: *server
    given: {requires: {side: {host: port, listens: 9100}}, containers: {server: {publish: [sql, side]}}}
    to: side
  provides.*.provisioner.admin:
    at: *server
    also: {requires: {admin: null, owner: {module: secret, takes: apply}}, containers: {server: {env: {PASSWORD_FILE: {file: '${owner:value}'}}}}}
    to: owner
  provides.*.provisioner.keys:
    at: *server
    given: {requires: {data: {host: directory, owner: '0:0', mode: '0700'}}, containers: {server: {mounts: {/data: data}}}, provides: {store: {provisioner: {adapter: s3}}}}
    to: data
  provides.*.provisioner.hosted:
    at: *server
    also:
      requires:
        host: {operator: {type: string}, default: db.example.org}
        port: {operator: {type: integer}, default: 5432}
        login: {operator: {type: string}, default: owner}
        database: {operator: {type: string}, default: postgres}
        tls: {operator: {type: string}, default: require}
        authority: {operator: {type: string}, default: ''}
        plain-passwords: {operator: {type: boolean}, default: false}
      provides: {store: {provisioner: {at: null, login: null}}}
    to: true
    shows: hosted
  provides.*.provisioner.command: &exec
    at: *server
    given:
      containers: {side: {like: server, publish: []}}
      provides: {store: {provisioner: {adapter: exec, at: null, in: server, command: [provision], rotation: two}}}
    to: [create]
  provides.*.provisioner.in: {<<: *exec, to: side}
  provides.*.provisioner.first: {<<: *exec, to: changeme}
  provides.*.provisioner.rotation: {<<: *exec, to: in-place}
  provides.*.answers: {<<: *exec, also: {provides: {store: {serves: {host: null}}}}, to: [host]}

module env:
  in: [modules/app/module.yaml, containers, app, env]
  '*.file': {name: NOTE_FILE, to: second}
  '*.prefix': {name: KEY_FILE, to: 'file:'}

module envFile:
  in: [modules/app/module.yaml, containers, app, env-file]
  env: {given: &reason {reason: It reads no files., env: {KEY: '${key:value}'}}, to: {MODE: quiet}, shows: quiet}
  reason: {given: *reason, to: It is old.}

module files:
  in: [modules/app/module.yaml, containers, app, files]
  '*.text': second
  '*.{env,properties,yaml,json,toml}': {name: /etc/more, to: {MODE: quiet}, shows: quiet}
  '*.ini': {name: /etc/more, to: {main: {mode: quiet}}, shows: quiet}
  '*.from': {name: /etc/more, to: motd, shows: welcome}
  '*.owner': '5:5'
  '*.mode': '0640'
  '*.each':
    at: [modules/server/module.yaml, containers, server, files]
    name: /etc/users/${consumer:as}
    also: {'/etc/users/${consumer:as}': {text: user}}
    to: store
    shows: /etc/users/app_athens
  '*.merge':
    at: [modules/app/module.yaml, containers, app, when, extra, files]
    files: {modules/app/module.yaml: {containers: {app: {files: {/etc/more: {json: {mode: loud}}}}}}}
    name: /etc/more
    also: {/etc/more: {json: {level: quiet}}}
    to: true
    shows: quiet

module mounts:
  in: [modules/app/module.yaml, containers, app, mounts]
  '*.from': {name: /more, to: data/more}
  '*.read-only': {name: /data, also: {/data: {from: data}}, to: true, shows: read-only}

module when:
  in: [modules/app/module.yaml, containers, app, when, extra]
  env: {to: {MODE: quiet}, shows: quiet}
  env-file: {to: {reason: It reads no files., env: {KEY: '${key:value}'}}, shows: app@athens.key}
  files: {to: {/etc/more: {text: second}}, shows: second}
  mounts: {to: {/more: extra/more}, shows: extra/more}
  publish:
    files:
      modules/app/module.yaml: {requires: {side: {host: port, listens: 9100, optional: true}}}
      assignments/athens/app.yaml: {uses: [extra, side]}
    at: [modules/app/module.yaml, containers, app, when, side]
    given: {env: {SIDE: '${side:port}'}}
    to: [side]
    shows: '9100'
