module: gitmesh-controller
about: Deploys merged changes and renews the current deployment before it expires.
seats: [mesh-controller]
requires:
  home: {host: directory, owner: '0:0', mode: '0700'}
jobs:
  deploy:
    at: every 5m
    host: [gitmesh, deploy]
    env: {GITMESH_HOME: '${home:location}'}
