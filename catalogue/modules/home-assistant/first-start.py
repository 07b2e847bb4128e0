"""Complete the onboarding offline, because it would make the first visitor the owner."""

import asyncio
import os
from argparse import Namespace
from pathlib import Path

from homeassistant.scripts.auth import run_command

# isort: split
from homeassistant.auth.const import GROUP_ID_ADMIN
from homeassistant.components import onboarding
from homeassistant.components.http.config import HTTP_STORAGE_SCHEMA, async_get_and_load_store

PASSWORD = Path("/run/secrets/admin").read_text()


async def create_owner(hass, provider, _):
    if not provider.data.users:
        await provider.async_add_auth("admin", PASSWORD)
    credentials = await provider.async_get_or_create_credentials({"username": "admin"})
    if credentials.is_new:
        user = await hass.auth.async_create_user("Administrator", group_ids=[GROUP_ID_ADMIN])
        await hass.auth.async_link_user(user, credentials)
    # Users are saved only after a delay or at shutdown.
    await hass.async_stop(force=True)


async def trust_proxy(hass, *_):
    """Store the setting as confirmed. From configuration.yaml, it would be reverted after five minutes."""
    settings = {"use_x_forwarded_for": True, "trusted_proxies": os.environ["MESH_PROXIES"].split()}
    store = await async_get_and_load_store(hass)
    await store.async_set_pending(HTTP_STORAGE_SCHEMA(settings))
    if store.pending:
        await store.async_promote_pending()


async def close_onboarding(hass, *_):
    store = onboarding.OnboardingStorage(
        hass, onboarding.STORAGE_VERSION, onboarding.STORAGE_KEY, private=True
    )
    await store.async_save({"done": onboarding.STEPS})


for step in (create_owner, trust_proxy, close_onboarding):
    asyncio.run(run_command(Namespace(config="/config", func=step)))
# Home Assistant only logs a failed write.
Path("/config/.storage/onboarding").stat()
