# Sources, not at this tag: https://github.com/jellyfin/jellyfin-packaging/blob/master/docker/Dockerfile and
# https://github.com/jellyfin/jellyfin/tree/v12.0-rc5 (StartupController.cs, NetworkConfiguration.cs, Startup.cs).
#
# Single sign-on and mail need plugins. Metrics stay off, because Jellyfin would serve them to every visitor.
module: jellyfin
about: A media server for films, series and music. Needs 2 GiB of free disk space to start.
requires:
  web:   {module: route, upstream: '${http:address}'}
  # The initial password of the user `admin`.
  admin: {module: secret, takes: first-start}
  # Jellyfin exits at startup if the file system of `data` or `cache` has less than 2 GiB free (StorageHelper.cs).
  data:  {host: directory, owner: '1000:1000', mode: '0750'}
  cache: {host: volume}
  # Your media, which UID 1000 must be able to read: pass `--place media=PATH`, then add /media as a library.
  media: {host: access, allow: read, optional: true}
  # A render device for transcoding. Also change the group in `user` to the device's group ID.
  gpu:   {host: device, optional: true}
  http:  {host: port, listens: 8096}
containers:
  jellyfin:
    # Before you upgrade from 10.11, uninstall third-party plugins and rename users whose names differ only in case.
    # Afterwards, scan all libraries.
    image: docker.io/jellyfin/jellyfin:12.4
    versions: {from: '12.4', to: '12'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: []
    entrypoint: [/opt/mesh/start]
    env:
      JELLYFIN_PublishedServerUrl: '${web:url}'
      # Applied at the first start only. A proxy on the same node connects from a container network.
      MESH_PROXIES: '${web:proxy} 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16'
    files:
      /opt/mesh/start: {from: start.sh, mode: '0555'}
      /run/secrets/admin.json:
        json: {Name: admin, Password: '${admin:value}'}
    mounts:
      /config: data
      /cache: cache
    publish: [http]
    stop: {within: 60s}
    # Unlike /health, this path fails while Jellyfin is still starting or migrating.
    health: {http: {port: http, path: /System/Ping}, within: 10m}
    when:
      media:
        mounts:
          /media: media
      gpu:
        mounts:
          /dev/dri/renderD128: gpu
