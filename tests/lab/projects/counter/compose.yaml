x-common: &common
  restart: always
services:
  webdis:
    <<: *common
    image: nicolas/webdis
    command: [webdis, /etc/webdis.json]
    labels:
      traefik.http.routers.counter.rule: Host(`counter.hellas.net`)
    volumes:
      - ./webdis.json:/etc/webdis.json:ro
    ports:
      - "7379:7379"
    depends_on:
      redis:
        condition: service_healthy
  redis:
    <<: *common
    image: redis:7
    command: redis-server --appendonly yes --protected-mode no
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 1s
      retries: 120
    volumes:
      - counts:/data
volumes:
  counts:
