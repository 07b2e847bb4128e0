images: [docker.io/nginxproxy/nginx-proxy]
source: 'nginx-proxy/nginx-proxy: docker-compose.yml'
port: 80
