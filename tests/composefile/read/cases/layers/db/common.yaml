services:
  app:
    extends: base
    environment: {A: common, D: common}
    env_file: common.env
  base:
    restart: always
    volumes: ["./shared:/shared", "base:/base"]
    healthcheck: {test: ["CMD", "true"], interval: 5s}
