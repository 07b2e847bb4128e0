version: "3.8"
name: forms

x-env: &env
  LANG: C.UTF-8
  LEVEL: "1"
x-more: &more
  LEVEL: "2"
  MODE: 0755

services:
  web:
    image: "example/web:${TAG:-1.2}"
    command: serve --title "a b" --at $PORT
    environment:
      <<: [*env, *more]
      PRICE: 1.10
      LARGE: 3000000
      ON: true
      WORD: yes
      NOTHING:
      DOLLAR: a$$b
      MADE: ${HOST:-localhost}:${PORT:?needed}
      EMPTY: ${BLANK:-filled} ${BLANK-left}
      IF: ${PORT:+with}${BLANK:+without}
      DEEP: ${NONE:-${ALSO_NONE:-deep}}
      QUOTED: ${SINGLE} ${DOUBLE}
    env_file: web.env
    ports:
      - "8080:80"
      - 127.0.0.1:9000-9001:9000-9001/udp
      - "443"
      - target: 22
        published: "2222"
        protocol: tcp
    volumes:
      - data:/var/lib/web
      - ./conf/web.conf:/etc/web.conf:ro
      - /cache
      - type: bind
        source: ./conf
        target: /conf
        read_only: true
    healthcheck:
      test: curl -f http://localhost/
    depends_on: [db]
  db:
    image: postgres:16
    environment:
      - POSTGRES_PASSWORD=$PASSWORD
      - POSTGRES_DB=web
      - PASSED
    entrypoint: ["/bin/sh", "-c"]
    command: ["echo $$HOME"]

volumes:
  data:
