# Words that people use in compose files, and what they tell.

# A variable with one of these in its name holds a secret,
secret:
  [PASSWORD, PASSWD, PASS, PWD, PASSPHRASE, SECRET, SECRETS, TOKEN, KEY, KEYS, APIKEY, SALT, PEPPER,
   CREDENTIAL, CREDENTIALS, CREDS, PASSKEY, AUTHKEY, DSN, MNEMONIC, PASSWORDS, APIKEYS]

# as does one with a word that ends so,
secret-ends:
  [PASSWORD, PASSWD, PASSWORT, SECRET, TOKEN, APIKEY, SECRETKEY, MASTERKEY, PASS, PSK, PASSWORDSALT, MASTERAUTH, PW,
   PWD, PASSPHRASE, PASSCODE]

# unless one of these says what else it holds.
plain:
  [PUBLIC, PUB, FILE, FILENAME, FILEPATH, PATH, DIR,
   LENGTH, LEN, SIZE, EXPIRY, EXPIRATION, EXPIRES, EXPIRE, TTL, LIFETIME,
   LIMIT, MAX, MIN, ENABLED, ENABLE, DISABLE, DISABLED, REQUIRE, REQUIRED, ALLOW, ALGORITHM, ALG,
   HEADER, FIELD, ISSUER, AUDIENCE, TIMEOUT, PREFIX, COUNT, POLICY, ROTATION, RESET, BUCKET, REGION,
   HOST, PORT, USER, USERNAME, ID, NAME, TYPE, URL, URI, ENDPOINT, EMAIL, INTERVAL, DURATION, AGE, MODE,
   FORMAT, VERSION, SHOW, HIDE, LOGIN, DAYS, HOURS, MINUTES, SECONDS,
   SCHEME, MODULE, METHOD, BYPASS, STRATEGY, REGEX]

# A variable whose name ends in one of those, or of these, holds a setting,
settings:
  [LEVEL, LOGLEVEL, ENV, ENVIRONMENT, LANG, LANGUAGE, LANGUAGES, LOCALE, ALL, TZ, TIMEZONE, ZONE, COUNTRY,
   CURRENCY, TITLE, DESCRIPTION, THEME, COLOR, DRIVER, ADAPTER, ENGINE, PROVIDER, BACKEND, PROTOCOL, TRANSPORT,
   MODEL, DB, DBNAME, DATABASE, SCHEMA, SCHEMAS, HOSTNAME, HOSTS, DOMAIN, SUBDOMAIN, SERVER, IP, NETWORK,
   INTERFACE, FROM, SENDER, ORG, GROUP, ROLE, UID, GID, PUID, PGID, TAG, IMAGE, IMAGES, EDITION, FOLDER,
   DIRECTORY, LOCATION, CRON, SCHEDULE, TIME, RETENTION, SCOPE, SCOPES, PLUGINS, CHARSET, ENCODING,
   CLASS, HANDLER, ORDER, PERIOD, RUNTIME, RUNTIMES, SSLMODE, ATTRS, CHANNEL]

# Wherever one stands in a name, a number is an amount.
amounts: [RETENTION, TIMEOUT, TTL, INTERVAL, DURATION, LIFETIME, SIZE, LIMIT, MAX, BYTES, SECONDS, MS]

# as does one with such a value.
choices:
  ['TRUE', 'FALSE', 'YES', 'NO', 'ON', 'OFF', NONE, 'NULL', ENABLE, DISABLE, ENABLED, DISABLED, AUTO, ALWAYS,
   NEVER, DEFAULT, LOCAL, LOCALHOST, PUBLIC, PRIVATE, PRODUCTION, DEVELOPMENT, DEBUG, INFO, WARN, ERROR, JSON,
   FILE, DATABASE, HTTP, HTTPS, SMTP, STARTTLS, REDIS, MYSQL, MARIADB, PGSQL, POSTGRES, POSTGRESQL, SQLITE,
   PROD, STAGING, SYNC, DAILY, STACK, STDERR, STDOUT, SYSLOG, COOKIE, ARRAY, MEMCACHED, LOOPBACK, LINKLOCAL,
   UNIQUELOCAL]

# Before `ROOT` one of these tells a folder, and no superuser.
folders: [STATIC, MEDIA, DOCUMENT, DOC, UPLOAD, UPLOADS, DATA, STORAGE]

# A number under a name that ends in one of these may open something.
codes: [PIN, CODE, PASSCODE]

# A file that is called so holds nothing but logins and keys.
logins: [userlist, credentials, creds, secrets, passwords, htpasswd, netrc, pgpass, auth, login]

# Each letter, and behind it those that often follow it in the words of programmers.
followers:
  [abcdgiklmnprstuvwxy, baeijlorsuy, cacehiklmorstu, dabdeilorsu, eabcdefglmnopqrstvwxy, faefilorstu,
   gaehilnorsu, haeiopt, iabcdefglmnoprstvxz, josw, keis, ladeilopstuy, mabdeilmopsuy, nacdefgiklnopstuv,
   oabcdfgiklmnoprstuvw, paehiloprstuy, qlu, racdefgiklmnoprstuvy, sacehiklopqstuwy, tacdefhilmoprstuy,
   uabcefilmnprst, vaei, waehinorst, xept, ynpst, zeo]

# Who issues keys besides the vault: with one of these a secret is handed over.
others:
  [SMTP, MAIL, MAILER, MAILGUN, SENDGRID, POSTMARK, RESEND, S3, AWS, AZURE, GCS, GCP, GOOGLE, GITHUB,
   GITLAB, BITBUCKET, FACEBOOK, TWITTER, DISCORD, SLACK, TELEGRAM, WHATSAPP, OIDC, OAUTH, OAUTH2, SSO,
   SAML, LDAP, STRIPE, PAYPAL, OPENAI, ANTHROPIC, GEMINI, MISTRAL, GROQ, OPENROUTER, HUGGINGFACE, HF,
   REPLICATE, CLOUDFLARE, CF, TWILIO, LICENSE, LICENCE, MAXMIND, GEOIP, TMDB, TVDB, CAPTCHA, RECAPTCHA,
   HCAPTCHA, TURNSTILE, SENTRY, PLEX, CLAIM, TUNNEL, NGROK, TAILSCALE, TS, UNSPLASH, GIPHY, PEXELS,
   MAPBOX, PUSHOVER, FIREBASE, APNS, LINKEDIN, SPOTIFY, TWITCH, REDDIT, NOTION, AIRTABLE, DEEPL,
   DROPBOX, BACKBLAZE, B2, VULTR, HETZNER, DIGITALOCEAN, 'DO', NAMECHEAP, GODADDY, DUCKDNS, COHERE,
   VOYAGE, TAVILY, SERPER, SERPAPI, EXA, FIRECRAWL, LANGFUSE, LANGSMITH, ELEVENLABS, DEEPSEEK, XAI,
   PERPLEXITY, BOT, IMAP, POP3, OPENVPN, WIREGUARD]

# A secret with one of these is the application's own: nobody else has issued it.
own: [SESSION, COOKIE, CSRF, JWT, JWTSECRET, NEXTAUTH]

# Beside these the name of an API's key tells whose API it is.
api: [API, APIKEY, KEY, TOKEN, SECRET, ACCESS, AUTH, AUTHENTICATION, INTERNAL, REST, SERVICE, CLIENT, GLOBAL, BEARER]

# Any secret with one of these has encrypted data.
encrypts: [ENCRYPTION, PASSPHRASE, MASTERKEY, RESTIC, BORG]

# A password with one of these is read at the first start alone.
first:
  [ADMIN, ROOT, INITIAL, DEFAULT, FIRST, SUPERUSER, BOOTSTRAP, SETUP, INIT, OWNER]

# A key with one of these has encrypted data, and never changes.
keeps:
  [ENCRYPTION, ENCRYPT, CRYPT, CRYPTO, CIPHER, SALT, PEPPER, MASTER, BASE, APP, VAULT, OTP]

# Any other may have too, unless one of these says that it only signs or lets somebody in.
admits:
  [API, ACCESS, AUTH, JWT, TOKEN, SIGN, SIGNING, SESSION, COOKIE, CSRF, WEBHOOK, CLIENT, SHARED, CRON, TURN]

# A service with one of these in its name is reached by nobody.
workers:
  [WORKER, WORKERS, CRON, SCHEDULER, MIGRATE, MIGRATION, MIGRATIONS, INIT, SETUP, BACKUP, QUEUE, JOBS,
   AGENT, CELERY, BEAT, CLI, EXPORTER, SIDEKIQ, PROCESSOR, CONSUMER, RUNNER, UPDATER, SEED, SEEDER]

# A service with one of these in its name may do one thing and end.
once:
  [MIGRATE, MIGRATION, MIGRATIONS, INIT, SETUP, SEED, SEEDER, PROVISION, BOOTSTRAP, CREATEBUCKETS,
   MIGRATOR, CHOWN, PERMS, ONCE, ONESHOT]

# With one of these a variable tells under which name people come.
outside:
  [DOMAIN, FQDN, BASE, PUBLIC, SITE, APP, ROOT, EXTERNAL, FRONTEND, SERVER, WEB, CANONICAL, NEXTAUTH,
   INSTANCE, VIRTUAL, MAIN, HOSTNAME, ORIGIN, TRUSTED, ALLOWED, WEBSITE, HOMEPAGE, PORTAL, BETTER, AUTH,
   BACKEND, DASHBOARD]

# A variable with one of these holds an address.
addresses: [URL, URI, DOMAIN, DOMAINS, HOST, HOSTNAME, HOSTS, FQDN, ORIGIN, ORIGINS, ADDRESS, ROOT]

# A setting with one of these may depend on the way by which people come.
way:
  [SSL, TLS, HTTPS, HSTS, SECURE, INSECURE, COOKIE, COOKIES, PROXY, PROXIES, PROXIED, FORWARDED, FORWARDING,
   CORS, CSRF, ORIGIN, ORIGINS, DOMAINS, FQDN, HOSTS, HOSTNAMES, SCHEME, PROTOCOL, PROTO, ADDPORT, REDIRECT,
   ACME, LETSENCRYPT, CERT, CERTIFICATE, REAL]

# A setting that ends in one of these tells the kind of a server, which stays the same.
kinds: [TYPE, DRIVER, CLIENT, ADAPTER, DIALECT, ENGINE, DBENGINE, CONNECTION, BACKEND, PROVIDER, VENDOR, CLASS]

# A folder with one of these in its path is a person's own, and several applications read it.
shared:
  [MEDIA, MOVIES, MOVIE, FILMS, TV, SHOWS, SERIES, MUSIC, PHOTOS, PICTURES, BOOKS, AUDIOBOOKS, PODCASTS,
   COMICS, MANGA, DOWNLOADS, DOWNLOAD, TORRENTS, LIBRARY, VIDEOS, VIDEO, DOCUMENTS, SHARE, SHARED, NAS]

# What a volume with one of these in its name holds may be lost.
cache:
  [CACHE, CACHES, TMP, TEMP, RUN, SOCKET, SOCKETS, SOCK]

# Images, by the last part of their names, that only other services use.
stores:
  [postgres, mariadb, mysql, redis, valkey, mongo, memcached, rabbitmq, elasticsearch, opensearch,
   clickhouse-server, minio, meilisearch, typesense, keydb, dragonfly, couchdb, influxdb, etcd, nats,
   kafka, zookeeper, qdrant, weaviate, chroma, pgvector, postgis, pgbouncer, solr, neo4j, cassandra,
   mssql, server-mssql, clickhouse, percona, mongodb, postgresql, timescaledb, redis-stack,
   redis-stack-server, pgvecto-rs, vectorchord]

# What speaks no HTTP, by its usual port.
ports:
  '21': ftp
  '22': ssh
  '25': smtp
  '53': dns
  '67': dhcp
  '68': dhcp-client
  '69': tftp
  '110': pop3
  '123': ntp
  '143': imap
  '161': snmp
  '389': ldap
  '465': smtps
  '500': ike
  '514': syslog
  '587': submission
  '636': ldaps
  '853': dot
  '873': rsync
  '993': imaps
  '995': pop3s
  '1433': mssql
  '1521': oracle
  '1883': mqtt
  '1935': rtmp
  '2222': ssh
  '2379': etcd
  '3306': sql
  '3389': rdp
  '4500': ike-nat
  '5222': xmpp
  '5269': xmpp-server
  '5432': sql
  '5672': amqp
  '6379': redis
  '8883': mqtts
  '9042': cql
  '9092': kafka
  '11211': memcached
  '19132': game
  '25565': game
  '27015': game
  '27017': mongo
  '34197': game
  '51820': vpn

# Folders of the machine itself.
system: [/dev, /proc, /sys, /run, /var/run, /etc, /boot, /lib, /usr, /tmp, /home, /root]

# These are the machine's too, though a folder inside one may be an application's.
trees: [/mnt, /opt, /srv, /var, /var/lib, /var/lib/docker, /var/lib/docker/volumes, /var/log]

# A variable with one of these is no host, though its value is a service's name: `DB_TYPE: postgres`.
no-host:
  [TYPE, DRIVER, CLIENT, ADAPTER, DIALECT, ENGINE, CONNECTION, KIND, BACKEND, PROVIDER, USER, USERNAME,
   NAME, DATABASE, SCHEMA, PASSWORD, PASS, STORE, MODE, VENDOR, DBMS, TITLE, ENV, ROLE, DRIVERNAME,
   PREFIX, LABEL, INDEX, BUCKET]
