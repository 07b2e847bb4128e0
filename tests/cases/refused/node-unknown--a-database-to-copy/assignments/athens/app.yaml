values: {web.name: app.example.org}
from: {database: {node: atens, engine: docker, container: db, database: app, user: app}}
