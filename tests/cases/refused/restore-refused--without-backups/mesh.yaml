mesh: hellas
id: 7f0c2b9e41d84a6fb3a1c05d9e2f6a10
origin: file:///srv/hellas.git
mailbox: file:///srv/hellas.git
gitmesh: '0.8.0'
domain: example.org
