"""Debian's node exporter, for https://github.com/prometheus/node_exporter/blob/master/Dockerfile."""

from tests.apps.image import AppImage

IMAGES = {
    "quay.io/prometheus/node-exporter": AppImage(
        debian=("prometheus-node-exporter",), changes=('ENTRYPOINT ["/usr/bin/prometheus-node-exporter"]',)
    )
}
