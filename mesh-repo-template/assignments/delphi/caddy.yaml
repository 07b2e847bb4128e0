holds: [mesh-edge]
values:
  acme: ops@example.org
