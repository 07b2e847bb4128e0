values: {web.name: sso.home.arpa}
