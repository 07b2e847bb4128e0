images: [docker.io/library/elasticsearch, docker.elastic.co/elasticsearch/elasticsearch]
source: 'zammad/zammad-docker-compose: docker-compose.yml'
port: 9200
content: [/usr/share/elasticsearch/data]
