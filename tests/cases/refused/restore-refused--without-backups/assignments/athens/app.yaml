restore: {point: 4f2a9c1e, request: 1}
values: {web.name: app.example.org}
