images: [docker.io/louislam/uptime-kuma]
source: 'louislam/uptime-kuma: server/setup-database.js, compose.yaml, issue 373'
port: 3001
takes-file: [UPTIME_KUMA_DB_USERNAME, UPTIME_KUMA_DB_PASSWORD]
content: [/app/data]
raw-sockets: true
open-setup: true
