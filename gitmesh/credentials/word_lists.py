"""Word lists for the heuristics in `words.py`. They are Python, so that reading them needs no parser."""

_WORDS = {
    # Words in a variable's name that indicate a secret.
    "secret": """
        PASSWORD PASSWD PASS PWD PASSPHRASE SECRET SECRETS TOKEN KEY KEYS APIKEY SALT PEPPER CREDENTIAL
        CREDENTIALS CREDS PASSKEY AUTHKEY DSN MNEMONIC PASSWORDS APIKEYS
    """,
    # Word endings that indicate a secret.
    "secret-ends": """
        PASSWORD PASSWD PASSWORT SECRET TOKEN APIKEY SECRETKEY MASTERKEY PASS PSK PASSWORDSALT MASTERAUTH PW
        PWD PASSPHRASE PASSCODE
    """,
    # Words that indicate that the variable holds something other than a secret.
    "plain": """
        PUBLIC PUB FILE FILENAME FILEPATH PATH DIR LENGTH LEN SIZE EXPIRY EXPIRATION EXPIRES EXPIRE TTL
        LIFETIME LIMIT MAX MIN ENABLED ENABLE DISABLE DISABLED REQUIRE REQUIRED ALLOW ALGORITHM ALG HEADER
        FIELD ISSUER AUDIENCE TIMEOUT PREFIX COUNT POLICY ROTATION RESET BUCKET REGION HOST PORT USER
        USERNAME ID NAME TYPE URL URI ENDPOINT EMAIL INTERVAL DURATION AGE MODE FORMAT VERSION SHOW HIDE
        LOGIN DAYS HOURS MINUTES SECONDS SCHEME MODULE METHOD BYPASS STRATEGY REGEX
    """,
    # Last words that indicate a plain setting, in addition to `plain`.
    "settings": """
        LEVEL LOGLEVEL ENV ENVIRONMENT LANG LANGUAGE LANGUAGES LOCALE ALL TZ TIMEZONE ZONE COUNTRY CURRENCY
        TITLE DESCRIPTION THEME COLOR DRIVER ADAPTER ENGINE PROVIDER BACKEND PROTOCOL TRANSPORT MODEL DB
        DBNAME DATABASE SCHEMA SCHEMAS HOSTNAME HOSTS DOMAIN SUBDOMAIN SERVER IP NETWORK INTERFACE FROM
        SENDER ORG GROUP ROLE UID GID PUID PGID TAG IMAGE IMAGES EDITION FOLDER DIRECTORY LOCATION CRON
        SCHEDULE TIME RETENTION SCOPE SCOPES PLUGINS CHARSET ENCODING CLASS HANDLER ORDER PERIOD RUNTIME
        RUNTIMES SSLMODE ATTRS CHANNEL
    """,
    # Words that mark a numeric value as an amount, anywhere in the name.
    "amounts": "RETENTION TIMEOUT TTL INTERVAL DURATION LIFETIME SIZE LIMIT MAX BYTES SECONDS MS",
    # Values that indicate a plain setting.
    "choices": """
        TRUE FALSE YES NO ON OFF NONE NULL ENABLE DISABLE ENABLED DISABLED AUTO ALWAYS NEVER DEFAULT LOCAL
        LOCALHOST PUBLIC PRIVATE PRODUCTION DEVELOPMENT DEBUG INFO WARN ERROR JSON FILE DATABASE HTTP HTTPS
        SMTP STARTTLS REDIS MYSQL MARIADB PGSQL POSTGRES POSTGRESQL SQLITE PROD STAGING SYNC DAILY STACK
        STDERR STDOUT SYSLOG COOKIE ARRAY MEMCACHED LOOPBACK LINKLOCAL UNIQUELOCAL
    """,
    # Words before `ROOT` that indicate a folder rather than a superuser.
    "folders": "STATIC MEDIA DOCUMENT DOC UPLOAD UPLOADS DATA STORAGE",
    # Last words under which a number may be an access code.
    "codes": "PIN CODE PASSCODE",
    # Names of files that contain only logins and keys.
    "logins": "userlist credentials creds secrets passwords htpasswd netrc pgpass auth login",
    # Each letter, followed by the letters that often come next in identifiers.
    "followers": """
        abcdgiklmnprstuvwxy baeijlorsuy cacehiklmorstu dabdeilorsu eabcdefglmnopqrstvwxy faefilorstu
        gaehilnorsu haeiopt iabcdefglmnoprstvxz josw keis ladeilopstuy mabdeilmopsuy nacdefgiklnopstuv
        oabcdfgiklmnoprstuvw paehiloprstuy qlu racdefgiklmnoprstuvy sacehiklopqstuwy tacdefhilmoprstuy
        uabcefilmnprst vaei waehinorst xept ynpst zeo
    """,
    # External issuers. An operator supplies secrets that are named after one.
    "others": """
        SMTP MAIL MAILER MAILGUN SENDGRID POSTMARK RESEND S3 AWS AZURE GCS GCP GOOGLE GITHUB GITLAB
        BITBUCKET FACEBOOK TWITTER DISCORD SLACK TELEGRAM WHATSAPP OIDC OAUTH OAUTH2 SSO SAML LDAP STRIPE
        PAYPAL OPENAI ANTHROPIC GEMINI MISTRAL GROQ OPENROUTER HUGGINGFACE HF REPLICATE CLOUDFLARE CF TWILIO
        LICENSE LICENCE MAXMIND GEOIP TMDB TVDB CAPTCHA RECAPTCHA HCAPTCHA TURNSTILE SENTRY PLEX CLAIM
        TUNNEL NGROK TAILSCALE TS UNSPLASH GIPHY PEXELS MAPBOX PUSHOVER FIREBASE APNS LINKEDIN SPOTIFY
        TWITCH REDDIT NOTION AIRTABLE DEEPL DROPBOX BACKBLAZE B2 VULTR HETZNER DIGITALOCEAN DO NAMECHEAP
        GODADDY DUCKDNS COHERE VOYAGE TAVILY SERPER SERPAPI EXA FIRECRAWL LANGFUSE LANGSMITH ELEVENLABS
        DEEPSEEK XAI PERPLEXITY BOT IMAP POP3 OPENVPN WIREGUARD
    """,
    # Words that mark a secret as the application's own.
    "own": "SESSION COOKIE CSRF JWT JWTSECRET NEXTAUTH",
    # Generic words in an API key's name. The remaining words identify the API.
    "api": """
        API APIKEY KEY TOKEN SECRET ACCESS AUTH AUTHENTICATION INTERNAL REST SERVICE CLIENT GLOBAL BEARER
    """,
    # Words that mark any secret as an encryption key.
    "encrypts": "ENCRYPTION PASSPHRASE MASTERKEY RESTIC BORG",
    # Words for initial accounts, whose passwords are read only at the first start.
    "first": "ADMIN ROOT INITIAL DEFAULT FIRST SUPERUSER BOOTSTRAP SETUP INIT OWNER",
    # Words that mark a key as encrypting data, so that it is never rotated.
    "keeps": "ENCRYPTION ENCRYPT CRYPT CRYPTO CIPHER SALT PEPPER MASTER BASE APP VAULT OTP",
    # Words that mark a key as only signing or authenticating. Any other key may encrypt data.
    "admits": "API ACCESS AUTH JWT TOKEN SIGN SIGNING SESSION COOKIE CSRF WEBHOOK CLIENT SHARED CRON TURN",
    # Words in the names of services that accept no connections.
    "workers": """
        WORKER WORKERS CRON SCHEDULER MIGRATE MIGRATION MIGRATIONS INIT SETUP BACKUP QUEUE JOBS AGENT CELERY
        BEAT CLI EXPORTER SIDEKIQ PROCESSOR CONSUMER RUNNER UPDATER SEED SEEDER
    """,
    # Words in the names of services that may run one task and exit.
    "once": """
        MIGRATE MIGRATION MIGRATIONS INIT SETUP SEED SEEDER PROVISION BOOTSTRAP CREATEBUCKETS MIGRATOR CHOWN
        PERMS ONCE ONESHOT
    """,
    # Words that indicate the application's public host name.
    "outside": """
        DOMAIN FQDN BASE PUBLIC SITE APP ROOT EXTERNAL FRONTEND SERVER WEB CANONICAL NEXTAUTH INSTANCE
        VIRTUAL MAIN HOSTNAME ORIGIN TRUSTED ALLOWED WEBSITE HOMEPAGE PORTAL BETTER AUTH BACKEND DASHBOARD
    """,
    # Words that indicate an address.
    "addresses": "URL URI DOMAIN DOMAINS HOST HOSTNAME HOSTS FQDN ORIGIN ORIGINS ADDRESS ROOT",
    # Words in settings that may depend on the proxy or scheme in front of the application.
    "way": """
        SSL TLS HTTPS HSTS SECURE INSECURE COOKIE COOKIES PROXY PROXIES PROXIED FORWARDED FORWARDING CORS
        CSRF ORIGIN ORIGINS DOMAINS FQDN HOSTS HOSTNAMES SCHEME PROTOCOL PROTO ADDPORT REDIRECT ACME
        LETSENCRYPT CERT CERTIFICATE REAL
    """,
    # Last words of settings that name a server's type, which the import does not change.
    "kinds": "TYPE DRIVER CLIENT ADAPTER DIALECT ENGINE DBENGINE CONNECTION BACKEND PROVIDER VENDOR CLASS",
    # Words in the paths of personal folders that several applications read.
    "shared": """
        MEDIA MOVIES MOVIE FILMS TV SHOWS SERIES MUSIC PHOTOS PICTURES BOOKS AUDIOBOOKS PODCASTS COMICS
        MANGA DOWNLOADS DOWNLOAD TORRENTS LIBRARY VIDEOS VIDEO DOCUMENTS SHARE SHARED NAS
    """,
    # Words in the names of volumes with disposable data.
    "cache": "CACHE CACHES TMP TEMP RUN SOCKET SOCKETS SOCK",
    # Base names of images that only other services use.
    "stores": """
        postgres mariadb mysql redis valkey mongo memcached rabbitmq elasticsearch opensearch
        clickhouse-server minio meilisearch typesense keydb dragonfly couchdb influxdb etcd nats kafka
        zookeeper qdrant weaviate chroma pgvector postgis pgbouncer solr neo4j cassandra mssql server-mssql
        clickhouse percona mongodb postgresql timescaledb redis-stack redis-stack-server pgvecto-rs
        vectorchord
    """,
    # System folders of the host.
    "system": "/dev /proc /sys /run /var/run /etc /boot /lib /usr /tmp /home /root",
    # System folders whose subfolders may belong to an application.
    "trees": "/mnt /opt /srv /var /var/lib /var/lib/docker /var/lib/docker/volumes /var/log",
    # Words that rule out a host even if the value is a service's name: `DB_TYPE: postgres`.
    "no-host": """
        TYPE DRIVER CLIENT ADAPTER DIALECT ENGINE CONNECTION KIND BACKEND PROVIDER USER USERNAME NAME
        DATABASE SCHEMA PASSWORD PASS STORE MODE VENDOR DBMS TITLE ENV ROLE DRIVERNAME PREFIX LABEL INDEX
        BUCKET
    """,
}
WORD_LISTS = {name: frozenset(words.split()) for name, words in _WORDS.items()}

NON_HTTP_PORTS = {
    21: "ftp", 22: "ssh", 25: "smtp", 53: "dns", 67: "dhcp", 68: "dhcp-client", 69: "tftp", 110: "pop3",
    123: "ntp", 143: "imap", 161: "snmp", 389: "ldap", 465: "smtps", 500: "ike", 514: "syslog",
    587: "submission", 636: "ldaps", 853: "dot", 873: "rsync", 993: "imaps", 995: "pop3s", 1433: "mssql",
    1521: "oracle", 1883: "mqtt", 1935: "rtmp", 2222: "ssh", 2379: "etcd", 3306: "sql", 3389: "rdp",
    4500: "ike-nat", 5222: "xmpp", 5269: "xmpp-server", 5432: "sql", 5672: "amqp", 6379: "redis",
    8883: "mqtts", 9042: "cql", 9092: "kafka", 11211: "memcached", 19132: "game", 25565: "game",
    27015: "game", 27017: "mongo", 34197: "game", 51820: "vpn",
}  # fmt: skip
"""The well-known ports of protocols other than HTTP, with the protocol's name."""
