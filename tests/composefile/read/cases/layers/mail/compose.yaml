services:
  mail:
    image: example/mail:${MAIL_TAG}
    volumes: ["./spool:/spool"]
