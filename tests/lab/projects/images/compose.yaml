version: "3"
services:
  registry:
    image: registry:${REGISTRY_VERSION:-2}
    restart: always
    environment:
      REGISTRY_HTTP_HOST: https://images.hellas.net
      REGISTRY_HTTP_SECRET: ${HTTP_SECRET}
      REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY: /data
    ports:
      - 5000:5000
    volumes:
      - ./data:/data
