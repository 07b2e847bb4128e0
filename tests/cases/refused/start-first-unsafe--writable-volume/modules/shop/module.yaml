module: shop
requires:
  uploads: {host: volume}
containers:
  web:
    image: docker.io/example/shop:1@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
    update: start-first
    health: {tcp: 8000}
    mounts: {/uploads: uploads}
