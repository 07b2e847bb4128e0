"""Re-exports from `provision`."""

from gitmesh.host.providers.provision import PreviousProvision as PreviousProvision
from gitmesh.host.providers.provision import ProvisionResult as ProvisionResult
