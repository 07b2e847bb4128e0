"""Home Assistant from PyPI, without the s6 supervisor and go2rtc of the upstream image.

https://github.com/home-assistant/core/blob/dev/Dockerfile
"""

from tests.apps.image import AppImage

# From the manifests of `default_config` and the default integrations, and from `auth/mfa_modules`.
_REQUIREMENTS = """
aiodhcpwatcher==1.2.7 aiodiscover==3.3.2 aiogithubapi==26.0.0 aiohasupervisor==0.8.1 aiousbwatcher==1.1.2
async-upnp-client==0.49.0 av==19.0.0 bleak==3.0.2 bleak-retry-connector==4.7.1 bluetooth-adapters==2.4.0
bluetooth-auto-recovery==1.6.4 bluetooth-data-tools==1.29.24 cached-ipaddress==1.1.2 dbus-fast==5.0.22
file-read-backwards==2.0.0 gazetteer-matcher==1.1.0 go2rtc-client==0.4.0 ha-ffmpeg==3.2.2 habluetooth==7.1.2
hassil==3.12.1 home-assistant-frontend==20261028.4 home-assistant-intents==2026.10.27
infrared-protocols==10.5.0 isal==1.8.0 matter-ble-proxy==0.7.1 matter-python-client==1.5.5 mutagen==1.48.1
numpy==2.3.2 openai==3.26.0 pymicro-vad==1.0.1 PyNaCl==1.6.2 pyotp==2.10.0 PyQRCode==1.2.1
pyspeex-noise==1.0.2 PyTurboJPEG==1.8.3 rf-protocols==4.3.0 serialx==1.15.1
"""
# Compiling all integrations would take minutes. Importing the default ones saves that work at every start.
_COMPILE = """python3 -c '
import importlib, json, pathlib
from homeassistant import __main__, bootstrap, components
manifest = json.loads(pathlib.Path(components.__path__[0], "default_config/manifest.json").read_text())
for name in (*manifest["dependencies"], *bootstrap.DEFAULT_INTEGRATIONS):
    importlib.import_module(f"homeassistant.components.{name}")
'"""

IMAGES = {
    "ghcr.io/home-assistant/home-assistant": AppImage(
        conda=("python=3.14", "pip"),
        pypi=("homeassistant==2026.11.0", *_REQUIREMENTS.split(), "--no-compile"),
        files={"init": "#!/bin/sh\nexec python3 -m homeassistant --config /config --skip-pip\n"},
        run=_COMPILE,
        changes=('ENTRYPOINT ["/init"]',),
    )
}
