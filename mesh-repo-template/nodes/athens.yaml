# `address` is the node's IP address in the mesh's private network. This example uses a loopback address,
# so that you can try the mesh on a laptop. Run `gitmesh enrol athens` on the node, and add
# the `keys:` line that it prints to this file.
address: 127.0.0.11
public: athens.example.org
ports: {from: 31000, to: 31999}
labels: [linux]
