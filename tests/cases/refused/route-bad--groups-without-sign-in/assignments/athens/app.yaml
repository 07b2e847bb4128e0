values: {web.name: app.example.org, web.groups: [staff]}
