import pytest

from tests.simulation.data.machines import data_machines


@pytest.fixture(scope="module")
def machines():
    with data_machines() as built:
        yield built
