# the node is still enrolled, but mesh.yaml no longer has `gitmesh: '0.3.0'`
address: 10.7.0.11
keys:
  sign: ed25519:BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBA=
  seal: x25519:BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBE=
  epoch: 1
