# yaml-language-server: $schema=../schemas/node.json
address: 10.7.0.12
public: sparta.example.org
root: /var/lib/mesh
ports: {from: 31000, to: 31999}
labels: [linux, storage]
keys: {sign: 'ed25519:AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=', seal: 'x25519:AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=', epoch: 1}
