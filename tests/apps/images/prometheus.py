"""Debian's Prometheus, for https://github.com/prometheus/prometheus/blob/main/Dockerfile."""

from tests.apps.image import AppImage

IMAGES = {
    "quay.io/prometheus/prometheus": AppImage(
        debian=("prometheus",), changes=('ENTRYPOINT ["/usr/bin/prometheus"]',)
    )
}
