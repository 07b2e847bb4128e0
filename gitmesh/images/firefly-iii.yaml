images: [docker.io/fireflyiii/core]
source: 'firefly-iii/firefly-iii: .env.example; firefly-iii/docker: docker-compose.yml'
takes-file:
  [APP_KEY, DB_PASSWORD, DB_USERNAME, DB_DATABASE, MAIL_PASSWORD, STATIC_CRON_TOKEN, REDIS_PASSWORD]
wants:
  mariadb-database: {DB_PORT: '{port}'}
  postgres-database: {DB_PORT: '{port}'}
content: [/var/www/html/storage/upload]
