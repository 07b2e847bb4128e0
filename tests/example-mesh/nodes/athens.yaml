# yaml-language-server: $schema=../schemas/node.json
address: 10.7.0.11
public: athens.example.org
root: /var/lib/mesh
ports: {from: 31000, to: 31999}
labels: [linux]
keys: {sign: 'ed25519:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=', seal: 'x25519:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=', epoch: 1}
