module: shop
containers:
  web:
    image: ghcr.io/example/shop:1@sha256:…
