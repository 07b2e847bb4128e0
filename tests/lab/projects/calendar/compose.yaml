services:
  radicale:
    image: kozea/radicale:3
    container_name: radicale
    restart: unless-stopped
    command: --hosts 0.0.0.0:5232 --auth-type none --storage-filesystem-folder /var/lib/radicale
    environment:
      VIRTUAL_HOST: calendar.hellas.net
    ports:
      - 5232:5232
    volumes:
      - ./data:/var/lib/radicale
