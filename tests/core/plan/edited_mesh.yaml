# The mesh that edited_mesh.py edits, by file.
mesh.yaml:
  mesh: hellas
  id: 7f0c2b9e41d84a6fb3a1c05d9e2f6a10
  origin: ssh://git@git.example.org/hellas.git
  mailbox: ssh://git@git.example.org/mail.git
  gitmesh: 0.8.0
  backup: {url: 's3:https://s3.example.org/one'}
  rollout: {first: canary}
  forge: {kind: gitea, url: 'https://git.example.org/acme/mesh'}
handed/backup-storage.yaml: {id: 'ENC[a]', value: 'ENC[b]', sops: {mac: 'ENC[c]'}}
handed/relay.yaml: {id: 'ENC[a]', value: 'ENC[d]', sops: {mac: 'ENC[c]'}}
nodes/athens.yaml:
  address: 10.7.0.11
  labels: [canary]
  keys: {sign: 'ed25519:1AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=', seal: 'x25519:1AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE=', epoch: 1}
nodes/sparta.yaml:
  address: 10.7.0.12
  labels: [canary, big]
  keys: {sign: 'ed25519:2AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=', seal: 'x25519:2AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE=', epoch: 1}
nodes/thebes.yaml:
  address: 10.7.0.13
  labels: [edge]
  ports: {from: 31000, to: 31999}
  keys: {sign: 'ed25519:3AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=', seal: 'x25519:3AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE=', epoch: 1}
contracts/store.yaml:
  contract: store
  asks:
    size: {type: integer, default: 1}
  fields:
    host: {type: string}
    user: {type: string}
    password: {type: string, secret: true}
  credential: {login: user, secret: password, by: vault, rotation: two, check: postgres}
contracts/unused.yaml:
  contract: unused
  asks:
    size: {title: Size}
  fields:
    host: {title: Host}
    user: {type: string}
    name: {type: string}
    password: {type: string, secret: true, maxLength: 60}
  credential: {login: user, secret: password, by: vault, rotation: two, check: none}
contracts/sink.yaml:
  contract: sink
  automatic: true
  fields:
    host: {type: string}
modules/vault/module.yaml:
  module: vault
  seats: [mesh-vault]
  requires:
    store: {host: directory, owner: '0:0', mode: '0700'}
  provides:
    secret: {provisioner: {adapter: vault, at: store}}
modules/server/module.yaml:
  module: server
  requires:
    admin: {module: secret, takes: apply}
    sql: {host: port, listens: 5432}
  containers:
    server:
      image: docker.io/library/server:1.0@sha256:…
      env: {PASSWORD_FILE: {file: '${admin:value}'}}
      publish: [sql]
  provides:
    store:
      serves: {host: '${sql:host}'}
      provisioner: {adapter: postgres, at: sql, login: root, admin: admin}
    sink: {serves: {host: '${sql:host}'}}
modules/app/module.yaml:
  module: app
  requires:
    database: {module: store}
    key: {module: secret}
    data: {host: directory, owner: '0:0', mode: '0700'}
    http: {host: port, listens: 3000}
    title: {operator: {type: string}, default: Notes}
    extra: {host: directory, owner: '0:0', mode: '0700', optional: true}
    logs: {module: sink, optional: true}
  containers:
    app:
      image: docker.io/library/app:1.0@sha256:…
      env:
        DATABASE: '${database:user}@${database:host}'
        PASSWORD_FILE: {file: '${database:password}'}
        KEY_FILE: {file: '${key:value}'}
        TITLE: '${title:value}'
      files: {/etc/app: {text: first}}
      mounts: {/data: data}
      publish: [http]
      when:
        extra: {mounts: {/extra: extra}}
        logs: {env: {LOGS: '${logs:host}'}}
    helper: {image: 'docker.io/library/helper:1.0@sha256:…'}
  jobs:
    tidy: {at: daily, image: 'docker.io/library/tidy:1.0@sha256:…', command: [tidy]}
modules/app/motd: welcome
modules/agent/module.yaml:
  module: agent
  requires:
    cache: {host: directory, owner: '0:0', mode: '0700'}
    logs: {module: sink, optional: true}
  containers:
    agent:
      image: docker.io/library/agent:1.0@sha256:…
      mounts: {/cache: cache}
      when: {logs: {env: {LOGS: '${logs:host}'}}}
modules/probe/module.yaml:
  module: probe
  containers: {probe: {image: 'docker.io/library/probe:1.0@sha256:…'}}
assignments/sparta/vault.yaml: {holds: [mesh-vault]}
assignments/sparta/server.yaml: {shared: true}
assignments/athens/app.yaml: {uses: [extra]}
spreads/agents.yaml: {module: agent, label: canary}
