values: {web.name: “app.example.org”}
