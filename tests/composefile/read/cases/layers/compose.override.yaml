services:
  web:
    image: example/web:2
    environment: ["B=second", "C=second"]
    ports: !override ["8080:80"]
    volumes: ["new:/old"]
    command: [two, three]
  worker:
    command: !reset null
    configs: [web.conf]
volumes:
  new:
