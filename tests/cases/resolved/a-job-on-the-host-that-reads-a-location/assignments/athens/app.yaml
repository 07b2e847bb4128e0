values: {web.name: app.example.org}
grants: [host-job]
