# Backups save the broker as a whole, so restoring it resets the queues of every consumer.
module: rabbitmq
about: A RabbitMQ message broker that gives each consumer its own virtual host and login.
seats: [mesh-broker]
requires:
  # The password of the administrator `mesh`.
  admin: {module: secret, takes: apply}
  data:  {host: directory, owner: '999:999', mode: '0700'}
  amqp:  {host: port, listens: 5672}
  api:   {host: port, listens: 15672}
containers:
  rabbitmq:
    # Before upgrading to the next series, run `rabbitmqctl enable_feature_flag all`. Do not skip a series.
    image: docker.io/library/rabbitmq:4.3.9-management
    versions: {from: '4.3.6', to: '4.3'}
    maintained: {'4.3': '2027-01-31'}
    upgrade: {minor: automatic}
    user: '999:999'
    keep-capabilities: []
    # RabbitMQ finds its data by this name. A constant name lets any instance open a restored copy.
    hostname: broker
    files:
      # RabbitMQ creates this user instead of `guest`, and only if it has no data yet.
      # Celery before 5.7 declares queues that are neither durable nor exclusive, which 4.3 refuses by default.
      /etc/rabbitmq/conf.d/20-mesh.conf: |
        default_user = mesh
        default_pass = ${admin:value}
        deprecated_features.permit.transient_nonexcl_queues = true
    mounts:
      /var/lib/rabbitmq: data
    publish: [amqp, api]
    stop: {within: 120s}
    health: {tcp: amqp, within: 120s}
provides:
  amqp-vhost:
    serves:
      host: '${amqp:host}'
      port: '${amqp:port}'
      vhost: '${consumer:as}'
    provisioner: {adapter: rabbitmq, at: api, login: mesh, admin: admin}
