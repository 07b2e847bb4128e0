module: app
values: {web.name: blog.example.org}
