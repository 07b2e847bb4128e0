images: [docker.io/dolibarr/dolibarr]
source: 'Dolibarr/dolibarr-docker: README.md'
port: 80
takes-file:
  [DOLI_DB_USER, DOLI_DB_PASSWORD, DOLI_ADMIN_LOGIN, DOLI_ADMIN_PASSWORD, DOLI_CRON_KEY,
   DOLI_INSTANCE_UNIQUE_ID]
wants:
  mariadb-database: {DOLI_DB_HOST_PORT: '{port}', DOLI_DB_NAME: '{database}', DOLI_DB_USER: '{user}', DOLI_DB_PASSWORD: '{password}'}
content: [/var/www/documents]
