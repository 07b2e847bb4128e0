# The cases of test_key_rules.py.

# The table of each schema, unless it has the schema's name.
tables:
  assignment: service
  spread: service
  values: service.values
  catalogue: mesh.catalogues
  rotations: mesh

# The keys that the loader stores under another name, and that name.
loaded-as:
  mesh.deploy: mesh.deploy.branch
  mesh.allow: mesh.allow.drop
  mesh.overview: mesh.overview.free-text
  mesh.rollout.{first,then}: mesh.rollout.labels
  node.ports: node.ports.from
  node.keys.forge.{node-mailbox,controller,controller-mailbox}: node.keys.forge
  node.state.paused: node.pause
  node.state.paused.reason: node.pause.reason
  node.state.paused.until: node.pause.until
  service.{label,every,except}: service.node
  service.moved.data: service.moved
  service.values.{mesh,labels,environments}: service.values
  contract.asks.*.from: contract.asks.*.from-operator
  contract.fields.*.hashed.{of,with}: contract.fields.*.hashed
  module.requires.*.{module,host,mesh}: module.requires.*.contract
  module.requires.*.operator: module.requires.*.schema
  module.requires.*.as: module.requires.*.as-word
  module.containers.*.like: module.containers.*
  module.containers.*.http: module.requires.*
  module.containers.*.upgrade.{major,minor,patch}: module.containers.*.upgrade
  module.jobs.*.at: module.jobs.*.schedule
  module.jobs.*.{in,like,host}: module.jobs.*.where
  module.{containers,jobs}.*{,.when.*}.{env.*.file,env.*.prefix}: module.containers.*.env
  module.{containers,jobs}.*{,.when.*}.env-file.{env,reason}: module.containers.*.env-file
  module.{containers,jobs}.*{,.when.*}.files.*.{ini,env,properties,yaml,json,toml}: module.containers.*.files.*.tree
  module.{containers,jobs}.*{,.when.*}.files.*.from: module.containers.*.files.*.source
  module.{containers,jobs}.*{,.when.*}.mounts.*.from: module.containers.*.mounts.*.requirement

# A change for each rule, by key and kind of risk. It is either an `edit` from every_key.yaml, or a `change` from one
# value to another `at` a place, in which KEY is the key's last name. `given` and `route` edit the mesh first, and
# `also` with the change. `with` lists the other risks, and `undo: routine` says that the opposite change has none.
risks:
  mesh.{mesh,id} availability-safeguard: {edit: mesh KEY}
  mesh.deploy.branch availability-safeguard: {edit: mesh deploy.branch}
  mesh.{origin,mailbox} source-changed: {edit: mesh KEY}
  mesh.gitmesh availability-safeguard: {at: &mesh [mesh.yaml, KEY], change: [0.8.0, 0.4.0], undo: routine}
  mesh.forge readers-added: {at: *mesh, change: [null, {kind: gitea, url: 'https://example.net/a/b'}], undo: routine}
  mesh.forge.url readers-added: {edit: mesh forge.url}
  mesh.forge.host-keys security-safeguard: {edit: mesh forge.host-keys}
  mesh.registries.* readers-added: {at: [mesh.yaml, registries], change: [null, {docker.io: {credential: relay}}], undo: routine}
  mesh.registries.*.mirror source-changed: {edit: mesh registries.*.mirror}
  mesh.backup backups-off: {at: *mesh, change: [{url: 's3:https://s3.example.org/one'}, null]}
  mesh.backup readers-added: {at: *mesh, change: [null, {url: 's3:https://s3.example.net/two'}]}
  mesh.backup.url backups-moved: {edit: mesh backup.url}
  mesh.backup.host-key security-safeguard: {edit: mesh backup.host-key}
  mesh.backup.schedule data-safeguard: {at: &backup [mesh.yaml, backup, KEY], change: ['02:00', weekly], undo: routine}
  mesh.backup.schedules.* data-safeguard: {at: [mesh.yaml, backup, schedules], change: [{app: hourly}, null], undo: routine}
  mesh.backup.keep.{daily,weekly,monthly} backups-reduced: {at: [mesh.yaml, backup, keep, KEY], change: [4, 3], undo: routine}
  mesh.backup.continuous backups-reduced: {at: *backup, change: [7d, 2d], undo: routine}
  mesh.backup.exclude.* backups-off: {at: [mesh.yaml, backup, exclude], change: [null, [app]], undo: routine}
  mesh.backup.append-only data-safeguard: {at: *backup, change: [true, null], undo: routine}
  mesh.backup.before-release data-safeguard: {at: *backup, change: [[app], null], undo: routine}
  mesh.backup.max-pause data-safeguard: {at: *backup, change: [2m, 30s], undo: routine}
  mesh.backup.verify-budget data-safeguard: {at: *backup, change: [null, 900MB], undo: routine}
  mesh.isolation isolation-on: {edit: mesh KEY}
  mesh.isolation isolation-off: {at: *mesh, change: [enforce, null]}
  mesh.shared-secrets.* environment-crossed: {edit: mesh shared-secrets}
  mesh.check-images security-safeguard: {at: *mesh, change: [true, false], undo: routine}
  mesh.overview.free-text overview-text: {at: [mesh.yaml, overview, KEY], change: [false, true], undo: routine}
  mesh.ask-to-deploy availability-safeguard: {at: *mesh, change: [true, null], undo: routine}
  mesh.{error-excerpts,request-log} readers-added: {at: *mesh, change: [null, true], undo: routine}
  mesh.behind-proxy security-safeguard: {at: *mesh, change: [[192.0.2.1], null]}
  mesh.previews.ci.account unreviewed-pushes: {edit: mesh previews.ci.account}
  mesh.previews.ci.services readers-added: {edit: mesh previews.ci.services}
  mesh.rollout availability-safeguard: {at: *mesh, change: [{first: canary}, null], undo: routine}
  mesh.rollout.labels availability-safeguard: {at: [mesh.yaml, rollout, then], change: [[big], null], undo: routine}
  mesh.rollout.healthy availability-safeguard: {at: [mesh.yaml, rollout, KEY], change: [10m, 90s], undo: routine}
  mesh.rollout.skip availability-safeguard: {at: [mesh.yaml, rollout, KEY], change: [null, [app]], undo: routine}
  mesh.allow.drop availability-safeguard: {at: [mesh.yaml, allow], change: [null, {drop: [athens]}], undo: routine}
  mesh.allow.drop removed: {at: [mesh.yaml, allow], change: [null, {drop: [app@athens]}], also: {assignments/athens/app.yaml: null}}
  mesh.notify.* readers-added: {at: [mesh.yaml, notify], change: ['https://example.org/a', 'https://example.net/a']}
  mesh.notify.* availability-safeguard: {at: [mesh.yaml, notify], change: ['https://example.org/a', null]}
  mesh.abandon.* rotation-abandoned: {edit: rotations abandon}
  mesh.cut-off.* rotation-forced: {edit: rotations cut-off}
  mesh.reveals.* revealed: {edit: reveals *}

  node.address node-address: {edit: node KEY}
  node.{interface-addresses,ipv6} security-safeguard: {edit: node KEY}
  node.keys.{sign,seal} node-keys: {edit: node keys.KEY}
  node.keys.{git,wireguard} readers-added: {edit: node keys.KEY}
  node.keys.forge readers-added: {edit: node keys.forge.controller}
  node.keys node-keys:
    at: &node [nodes/thebes.yaml, KEY]
    change:
      - {}
      - seal: 'x25519:4AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE='
        git: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM
  node.ports.reserved availability-safeguard: {at: [nodes/thebes.yaml, ports, KEY], change: [[31005], null], undo: routine}
  node.rollout-label availability-safeguard:
    given: {spreads/agents.yaml: null}
    at: [nodes/sparta.yaml, labels]
    change: [[canary, big], [big]]
  node.labels availability-safeguard:
    given: {spreads/agents.yaml: null}
    at: *node
    change: [[edge], [edge, canary]]
  node.enrol node-joins: {edit: node KEY}
  node.state node-revoked: {at: *node, change: [null, retired]}
  node.retired security-safeguard: {at: [nodes/thebes.yaml, state], change: [revoked, retired], undo: routine}
  node.pause node-paused: {edit: node state.paused.until}
  node.lost-orphans-below data-safeguard: {edit: node KEY}
  node.wireguard readers-added: {at: *node, change: [{}, null], undo: routine}
  node.wireguard.endpoint availability-safeguard: {edit: node wireguard.endpoint}

  service.module image-source:
    given: {modules/other/module.yaml: {module: other, containers: {probe: {image: 'docker.io/library/other:1.0@sha256:…'}}}}
    at: [assignments/athens/second.yaml, KEY]
    change: [probe, other]
  service.images major-version: {at: &service [assignments/athens/app.yaml, KEY], change: [{app: '1.1'}, {app: '2.0'}]}
  service.environment environment-changed: {edit: assignment KEY}
  service.shared environment-crossed: {at: *service, change: [null, true], undo: routine}
  service.stopped stopped: {edit: assignment KEY}
  service.replicas replica-added: {edit: assignment KEY}
  service.lead-only runs-twice:
    given:
      modules/probe/module.yaml: {containers: {beat: {like: probe}}}
      assignments/athens/probe.yaml: {replicas: [thebes]}
    at: [assignments/athens/probe.yaml, KEY]
    change: [[beat], null]
    undo: routine
  service.uses credential-shared:
    given: &shared
      contracts/sink.yaml: {fields: {password: {type: string, secret: true}}}
      modules/server/module.yaml:
        requires: {token: {module: secret}}
        provides: {sink: {serves: {password: '${token:value}'}}}
      modules/app/module.yaml: {containers: {app: {when: {logs: {env: {TOKEN_FILE: {file: '${logs:password}'}}}}}}}
    at: *service
    change: [[extra], [extra, logs]]
    undo: routine
  service.place host-write: {at: *service, change: [null, {data: /srv/app}], with: [data-moved]}
  service.holds seat-moved:
    given: {mesh.yaml: {seats: {the-sink: sink}}, modules/server/module.yaml: {seats: [the-sink]}}
    at: [assignments/sparta/server.yaml, KEY]
    change: [[the-sink], null]
  service.connects connects: {edit: assignment KEY}
  service.outbound connects: {at: *service, change: [[], null], undo: routine}
  service.grants granted: {edit: assignment KEY}
  service.fresh starts-empty: {edit: assignment KEY}
  service.moved data-safeguard: {at: *service, change: [null, [data]], undo: routine}
  service.keys-from key-shared: {edit: assignment KEY}
  service.restore.request restored: {at: [assignments/athens/app.yaml, restore], change: [null, {point: aaaaaaaa, request: 1, only: [data]}]}
  service.from data-moved: {at: *service, change: [null, {database: {node: athens, engine: docker, container: db, database: app, user: app}}]}
  service.from.*.{node,engine,container,database,user,password-in,stop} data-safeguard: {edit: assignment from.*.KEY}
  service.moves-secrets readers-added:
    given: {modules/probe/module.yaml: {requires: {key: {module: secret}}}}
    at: [assignments/athens/probe.yaml]
    change: [{}, null]
    also: {assignments/thebes/probe.yaml: {as: probe_athens}}
  service.public-site access-widened:
    route: {web.sign-in: true}
    at: [modules/app/module.yaml, requires, side]
    change: [null, {module: route, as: side, upstream: '${http:address}'}]
    also: {assignments/athens/app.yaml: {values: {side.name: side.example.org}}}
  service.public-site sign-in-off: {route: {}, at: [assignments/athens/app.yaml, values, web.sign-in], change: [true, null], undo: routine}
  service.plain-passwords readers-added:
    given:
      modules/server/module.yaml:
        requires:
          host: {operator: {type: string}, default: db.example.org}
          port: {operator: {type: integer}, default: 5432}
          login: {operator: {type: string}, default: owner}
          database: {operator: {type: string}, default: postgres}
          tls: {operator: {type: string}, default: require}
          authority: {operator: {type: string}, default: ''}
          plain-passwords: {operator: {type: boolean}, default: false}
        provides: {store: {provisioner: {at: null, login: null, hosted: true}}}
    at: [assignments/sparta/server.yaml, values, KEY]
    change: [false, true]
    undo: routine
  service.modes.*.* readers-added: {at: [modules/app/module.yaml, requires, data, mode], change: ['0700', '0755'], undo: routine}
  service.opened-files readers-added:
    given: {modules/app/module.yaml: {containers: {app: {files: {/etc/app: {mode: '0644'}}}}}}
    at: [modules/app/module.yaml, containers, app, files, /etc/app, text]
    change: [first, '${key:value}']
    undo: routine
  service.opened-files.new-file readers-added:
    at: [modules/app/module.yaml, containers, app, files, /etc/more]
    change: [null, {text: '${database:password}', mode: '0640'}]
    undo: routine
  service.opened-files.new-secret readers-added:
    given: {modules/app/module.yaml: {containers: {app: {files: {/etc/app: {mode: '0644'}}}}}}
    at: [modules/app/module.yaml]
    change: [{}, {requires: {token: {module: secret, as: token}}, containers: {app: {files: {/etc/app: {text: '${token:value}'}}}}}]
  service.secret-lengths.* security-safeguard: {at: [modules/app/module.yaml, requires, key, length], change: [64, 16], undo: routine}
  service.writable.*.* data-safeguard:
    at: [modules/app/module.yaml, containers, helper, mounts]
    change: [{/data: {from: data, read-only: true}}, {/data: null, /other: data}]
  service.limits.*.* availability-safeguard:
    at: [assignments/athens/app.yaml, values, database.connections]
    change: [10, null]
    undo: routine

  module.exceptions exception-added: {at: &module [modules/app/module.yaml, KEY], change: [null, {TOKEN: It is public.}], undo: routine}
  module.exceptions.token exception-added:
    at: [modules/other/module.yaml]
    change: [null, {module: other, exceptions: {web.token: It is public.}}]
  module.exceptions.file exception-added:
    at: [modules/other/module.yaml]
    change: [null, {module: other, exceptions: {containers.other.files./etc/rc.local: It is public.}}]
  module.exceptions.tag exception-added: {at: [modules/app/module.yaml, exceptions], change: [null, {2.0@0123456789ab: No image has this tag yet.}]}
  module.requires.*.was data-safeguard:
    given: {modules/probe/module.yaml: {requires: {key: {module: secret, takes: never}}}, assignments/athens/probe.yaml: {}}
    at: [modules/probe/module.yaml, requires]
    change: [{}, {key: null, cipher: {module: secret, was: key}}]
  module.front-page.status availability-safeguard: {edit: module front-page.status}
  module.unused.* availability-safeguard: {edit: module unused}
  module.requires.*.narrow secret-outdated: {edit: module requires.*.narrow}
  module.requires.*.max-age max-age: {edit: module requires.*.max-age}
  module.requires.*.max-age security-safeguard: {at: [modules/app/module.yaml, requires, key, KEY], change: [30d, null]}
  module.requires.*.takes data-safeguard: {at: [modules/app/module.yaml, requires, key, KEY], change: [never, null], undo: routine}
  module.requires.*.backup-live data-safeguard: {at: [modules/app/module.yaml, requires, data, KEY], change: [null, true], undo: routine}
  module.requires.*.mode readers-added: {edit: module requires.*.mode}
  module.requires.*.allow host-write:
    given: &access
      modules/app/module.yaml: {requires: {media: {host: access, allow: write}}, containers: {helper: {mounts: {/media: media}}}}
      assignments/athens/app.yaml: {place: {media: /srv/media}}
    at: [modules/app/module.yaml, requires, media, KEY]
    change: [read, write]
  module.requires.*.reach readers-added: {at: [modules/app/module.yaml, requires, http, KEY], change: [local, null], undo: routine}
  module.requires.*.reach public-port: {at: [modules/app/module.yaml, requires, http, KEY], change: [local, public]}
  module.containers.*.files.*.mode readers-added:
    given: {modules/app/module.yaml: {containers: {app: {files: {/etc/app: {text: '${key:value}'}}}}}}
    at: [modules/app/module.yaml, containers, app, files, /etc/app, KEY]
    change: [null, '0444']
    undo: routine
  module.containers.*.mounts.*.read-only data-safeguard:
    at: [modules/app/module.yaml, containers, helper, mounts, /data]
    change: [{from: data, read-only: true}, data]
  module.containers.*.mounts.*.read-only host-write:
    given: *access
    at: [modules/app/module.yaml, containers, helper, mounts, /media]
    change: [{from: media, read-only: true}, media]
  module.containers.*.image image-source:
    at: &container [modules/app/module.yaml, containers, helper, KEY]
    change: ['docker.io/library/helper:1.0@sha256:…', 'docker.io/other/helper:1.0@sha256:…']
  module.containers.* image-source:
    at: [modules/app/module.yaml, containers, side]
    change: [null, {image: &foreign 'docker.io/other/side:1.0@sha256:…', env: &password {PASSWORD_FILE: {file: '${database:password}'}}}]
    undo: routine
  module.jobs.* image-source:
    at: [modules/app/module.yaml, jobs, export]
    change: [null, {at: daily, image: *foreign, command: [export], mounts: {/data: data}}]
    undo: routine
  module.containers.*.env readers-added: {at: *container, change: [null, *password], undo: routine}
  module.containers.*.groups security-safeguard: {at: *container, change: [[5], [5, 0]], undo: routine}
  module.containers.*.name root-user:
    given: {modules/app/module.yaml: {containers: {helper: {user: '5:5', health: {tcp: 3000}, limits: {memory: 256m}}}}}
    at: [modules/app/module.yaml, containers]
    change: [{}, {helper: null, side: {image: 'docker.io/library/helper:1.0@sha256:…'}}]
    with: [availability-safeguard, availability-safeguard]
  module.jobs.*.name root-user:
    given: {modules/app/module.yaml: {jobs: {tidy: {user: '5:5'}}}}
    at: [modules/app/module.yaml, jobs]
    change: [{}, {tidy: null, clean: {at: daily, image: 'docker.io/library/tidy:1.0@sha256:…', command: [tidy]}}]
  module.containers.*.user root-user:
    given: {modules/app/module.yaml: {jobs: {tidy: {image: null, like: helper}}}}
    at: *container
    change: ['5:5', '0:0']
    undo: routine
  module.jobs.*.user root-user: {at: [modules/app/module.yaml, jobs, tidy, KEY], change: ['5:5', '0:0'], undo: routine}
  module.containers.*.reads-as readers-added:
    given: {modules/app/module.yaml: {containers: {helper: {env: {TOKEN_FILE: {file: '${key:value}'}}}}}}
    at: *container
    change: [null, anybody]
    undo: routine
  module.containers.*.sidecar readers-added: {at: *container, change: [true, null], undo: routine}
  module.containers.*.health availability-safeguard: {at: *container, change: [{tcp: 3000}, null], undo: routine}
  module.containers.*.health.http availability-safeguard:
    at: [modules/app/module.yaml, containers, helper, health]
    change: [{tcp: null, http: {port: 3000, path: /}}, {tcp: 3000, http: null}]
    undo: routine
  module.containers.*.versions data-safeguard: {at: *container, change: [{from: '1', to: '1'}, null], undo: routine}
  module.containers.*.upgrade data-safeguard: {at: *container, change: [{major: manual}, null], undo: routine}
  module.containers.*.upgrade.major data-safeguard:
    at: [modules/app/module.yaml, containers, helper, upgrade, KEY]
    change: [manual, confirmed]
    undo: routine
  module.containers.*.limits.{memory,cpus} availability-safeguard:
    given: &inherited {modules/app/module.yaml: {containers: {side: {like: helper}}, jobs: {tidy: {image: null, like: helper}}}}
    at: [modules/app/module.yaml, containers, helper, limits]
    change: [{KEY: 100000000}, null]
    undo: routine
  module.containers.*.update availability-safeguard:
    given: {modules/app/module.yaml: {containers: {helper: {health: {tcp: 3000}}}}}
    at: *container
    change: [start-first, null]
    undo: routine
  module.containers.*.rollback availability-safeguard: {given: *inherited, at: *container, change: [null, never]}
  module.containers.*.rollback data-safeguard: {at: *container, change: [null, always], undo: routine}
  module.containers.*.{network,pid} host-namespace: {at: *container, change: [null, host], undo: routine}
  module.containers.*.{capabilities,keep-capabilities} capabilities: {at: *container, change: [[CHOWN], [CHOWN, SETUID]], undo: routine}
  module.containers.*.privileged privileged: {at: *container, change: [null, true], undo: routine}
  module.jobs.*.where host-job: {edit: module jobs.*.host}
  module.provides.*.serves field-changed: {edit: module provides.*.serves, with: [logins-sent]}
  module.provides.*.answers answer-outdated: {edit: module provides.*.answers, with: [field-changed]}
  module.provides.*.provisioner.{adapter,at,login} provisioning-changed: {edit: module provides.*.provisioner.KEY}
  module.provides.*.provisioner.admin provisioning-changed: {edit: module provides.*.provisioner.KEY, with: [provider-interrupted]}
  module.provides.*.provisioner.hosted provisioning-changed:
    edit: module provides.*.provisioner.KEY
    with: [backups-off, logins-sent, tls-weakened]
  module.provides.*.provisioner.keys security-safeguard: {edit: module provides.*.provisioner.KEY}
  module.provides.*.provisioner.rotation login-renamed: {edit: module provides.*.provisioner.KEY}

  contract.unique security-safeguard: {at: &contract [contracts/store.yaml, KEY], change: [[size], null], undo: routine}
  contract.automatic data-safeguard:
    given: {assignments/athens/app.yaml: {uses: [extra, logs]}}
    at: [contracts/sink.yaml, KEY]
    change: [null, true]
    undo: routine
  contract.tls readers-added: {at: *contract, change: [null, true], undo: routine}
  contract.asks.*.default field-changed: {at: [contracts/store.yaml, asks, size, KEY], change: [1, 2]}
  contract.fields.*.secret readers-added:
    at: [contracts/store.yaml, fields, url]
    change: [{type: string, derived: '{host}', secret: true}, {secret: null}]
  contract.fields.*.hashed readers-added:
    at: [contracts/store.yaml, fields, hash]
    change: [{type: string, secret: true, hashed: {of: password, with: argon2id}}, {hashed: null, derived: '{password}'}]
  contract.fields.*.derived logins-sent:
    at: [contracts/store.yaml, fields, url]
    change: [null, {type: string, secret: true, derived: 'sql://{user}:{password}@db.example.net/db'}]
  contract.credential.max-age max-age: {at: &credential [contracts/store.yaml, credential, KEY], change: [null, 30d]}
  contract.credential.max-age security-safeguard: {at: *credential, change: [30d, 90d]}
  contract.credential.rotation security-safeguard: {at: *credential, change: [two, never]}
  contract.credential.rotation login-renamed: {at: *credential, change: [two, in-place]}
  contract.credential.check provisioning-changed: {at: *credential, change: [postgres, mariadb]}
  contract.credential.by provisioning-changed:
    given:
      contracts/store.yaml: {credential: {check: none}}
      modules/server/module.yaml: {provides: {store: {provisioner: {adapter: exec, at: null, in: server, command: [provision], rotation: two}}}}
    at: *credential
    change: [vault, provider]
    also: {modules/server/module.yaml: {provides: {store: {answers: [password]}}}}
  contract.credential.login provisioning-changed:
    given: {contracts/store.yaml: {credential: {rotation: in-place, check: none}, fields: {user: {default: app}}}}
    at: *credential
    change: [user, null]
    with: [field-changed]

# The rules that need more than an edit of this mesh.
tested-elsewhere:
  - mesh.backup.continuous continuous-off  # cli/commands/test_continuous_backups.py
  - mesh.purges purged  # test_purge_is_a_risk
  - mesh.catalogues.*.from security-safeguard  # test_other_source_of_a_catalogue_is_a_risk
  - mesh.catalogues.*.commit tag-moved  # catalogue/test_sharing.py

routine:
  later backup: {at: [mesh.yaml, backup, schedule], change: ['02:00', '04:30']}
  higher limit: {at: [assignments/athens/app.yaml, values, limits.memory], change: [256m, 1g]}
  removed container:
    at: [modules/app/module.yaml, containers, side]
    change: [{like: helper, health: {tcp: 3000}, limits: {memory: 256m}}, null]
  mode of a plain file: {at: [modules/app/module.yaml, containers, app, files, /etc/app, mode], change: ['0400', '0444']}
  own new secret:
    at: [modules/app/module.yaml]
    change: [{}, {requires: {token: {module: secret, as: token}}, containers: {app: {env: {TOKEN_FILE: {file: '${token:value}'}}}}}]
  own new secret that any user reads:
    given: {modules/app/module.yaml: {containers: {app: {reads-as: anybody}}}}
    at: [modules/app/module.yaml]
    change: [{}, {requires: {token: {module: secret, as: token}}, containers: {app: {env: {TOKEN_FILE: {file: '${token:value}'}}}}}]
  changed setting: {route: {}, at: [assignments/athens/app.yaml, values, title], change: [One, Two]}
  stop-first image update:
    route: {}
    at: &image [modules/app/module.yaml, containers, app, image]
    change: &update ['docker.io/library/app:1.0@sha256:…', 'docker.io/library/app:1.1@sha256:…']
  start-first image update:
    route: {}
    given: {modules/app/module.yaml: {containers: {app: {update: start-first, health: {tcp: 3000}, mounts: null, when: {extra: null}}, helper: {mounts: {/data: data}}}}}
    at: *image
    change: *update
  confirmed tag:
    at: [modules/app/module.yaml]
    change:
      - {containers: {app: {image: 'docker.io/library/app:1.0@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa'}}}
      - containers: {app: {image: 'docker.io/library/app:1.0.1@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa'}}
        exceptions: {1.0.1@aaaaaaaaaaaa: The registry serves the same image.}
  foreign image without secrets or data: {at: [modules/app/module.yaml, containers, side], change: [null, {image: *foreign}]}
  second container of the same image: {at: [modules/app/module.yaml, containers, side], change: [null, {image: 'docker.io/library/app:1.0@sha256:…', env: *password}]}
  renamed container:
    at: [modules/app/module.yaml, containers]
    change:
      - {helper: &guarded {image: 'docker.io/library/helper:1.0@sha256:…', user: '5:5', health: {tcp: 3000}, env: *password}}
      - {helper: null, side: *guarded}
  label outside the rollout: {at: [nodes/sparta.yaml, labels], change: [[canary, big], [canary]]}
  lead-only without replicas: {at: [assignments/athens/app.yaml, lead-only], change: [[helper], null]}
  move without secrets: {at: [assignments/athens/probe.yaml], change: [{}, null], also: {assignments/thebes/probe.yaml: {as: probe_athens}}}
  unused module: {at: [modules/probe/module.yaml, containers, probe, health], change: [{tcp: 3000}, null]}
  new module with a domain and a path:
    at: [modules/other/module.yaml]
    change: [null, {module: other, exceptions: {example.com: It is the maker's., /var/lib/other: It is a default., 192.0.2.1: It is a resolver.}}]
  new service with a site:
    route: {}
    at: [assignments/athens/app.yaml]
    change: [null, {values: {web.name: app.example.org, limits.memory: 256m}}]
