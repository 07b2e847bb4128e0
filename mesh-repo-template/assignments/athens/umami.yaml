values:
  web.name: stats.example.org
