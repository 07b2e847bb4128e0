images: [ghcr.io/moghtech/komodo-core]
source: 'moghtech/komodo: compose/mongo.compose.yaml'
port: 9120
