values:
  web.name: git.example.org
