values:
  web.name: news.example.org
