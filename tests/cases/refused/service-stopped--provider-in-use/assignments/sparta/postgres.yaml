holds: [mesh-store]
stopped: true
