values:
  web.name: vault.example.org
