environment: staging
values: {web.name: app.example.org}
