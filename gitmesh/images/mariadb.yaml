images: [docker.io/library/mariadb]
source: 'MariaDB/mariadb-docker: docker-entrypoint.sh, 11.8/Dockerfile'
port: 3306
owner: '999:999'
contract: 'mariadb-database'
login:
  user: [MARIADB_USER, MYSQL_USER]
  password: [MARIADB_PASSWORD, MYSQL_PASSWORD, MARIADB_ROOT_PASSWORD, MYSQL_ROOT_PASSWORD]
  database: [MARIADB_DATABASE, MYSQL_DATABASE]
takes-file:
  [MARIADB_ROOT_PASSWORD, MARIADB_PASSWORD, MARIADB_USER, MARIADB_DATABASE, MARIADB_ROOT_HOST,
   MYSQL_ROOT_PASSWORD, MYSQL_PASSWORD, MYSQL_USER, MYSQL_DATABASE, MYSQL_ROOT_HOST]
content: [/var/lib/mysql]
