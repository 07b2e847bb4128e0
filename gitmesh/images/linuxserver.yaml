images: [lscr.io/linuxserver/*, docker.io/linuxserver/*, ghcr.io/linuxserver/*]
source: 'linuxserver/docker-baseimage-alpine: root/etc/s6-overlay/s6-rc.d/init-envfile/run'
takes-file: ['*']
file-variable: 'FILE__{}'
