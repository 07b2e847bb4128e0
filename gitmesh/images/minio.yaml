images: [docker.io/minio/minio]
source: 'minio/minio: Dockerfile.release, internal/config/constants.go'
port: 9000
takes-file: [MINIO_ROOT_USER, MINIO_ROOT_PASSWORD]
