import pytest

from tests.simulation.machines.machines import simulated_machines


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    with simulated_machines(tmp_path_factory.mktemp("simulation")) as built:
        yield built
