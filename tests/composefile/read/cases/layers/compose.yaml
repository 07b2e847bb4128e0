include:
  - mail/compose.yaml
services:
  web:
    extends: {file: db/common.yaml, service: app}
    image: example/web:1
    environment: {A: first, B: first}
    ports: ["80:80", "81:81"]
    volumes: ["./data:/data", "old:/old"]
    command: [one]
    depends_on: {worker: {condition: service_healthy}}
  worker:
    extends: web
    ports: !reset []
    depends_on: !reset {}
  debug:
    image: example/debug:1
    profiles: [debug]
configs:
  web.conf: {file: ./web.conf}
volumes:
  old:
  base:
