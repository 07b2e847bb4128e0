mesh: hellas
id: 7f0c2b9e41d84a6fb3a1c05d9e2f6a10
origin: file:///srv/hellas.git
mailbox: file:///srv/hellas.git
domain: example.org
gitmesh: '0.5.0'
