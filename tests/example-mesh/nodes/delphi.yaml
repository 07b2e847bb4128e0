# yaml-language-server: $schema=../schemas/node.json
address: 10.7.0.13
public: delphi.example.org
root: /var/lib/mesh
ports: {from: 31000, to: 31999}
labels: [linux, edge]
keys: {sign: 'ed25519:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=', seal: 'x25519:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=', epoch: 1}
