services:
  web:
    image: example/site:1
    environment: {VIRTUAL_HOST: site.hellas.net}
    ports: ["8080:8080"]
    volumes: ["pages:/srv/www"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: example/tool:1
    command: busybox wget -O /srv/www/migrated http://store:9000/
    volumes: ["pages:/srv/www"]
    depends_on: {store: {condition: service_healthy}}
  store:
    image: example/site:1
    command: sh -c 'sleep 3; exec busybox httpd -f -p 9000 -h /srv/www'
    healthcheck: {test: "busybox wget -qO- http://127.0.0.1:9000/"}
  queue:
    image: example/site:1
    command: sh -c 'sleep 6; exec busybox httpd -f -p 9000 -h /srv/www'
    healthcheck: {test: "busybox wget -qO- http://127.0.0.1:9000/"}
  worker:
    image: example/site:1
    command: sh -c 'busybox wget -O /srv/www/worked http://queue:9000/; exec busybox httpd -f -p 9000'
    volumes: ["pages:/srv/www"]
    depends_on: {queue: {condition: service_healthy}}
volumes: {pages: {}}
