"""Units define every variable that they expand, because systemd logs a warning for an unset one."""

import re

import pytest

from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.runtimes.units import MeshOwner, assignment_units, render_quadlet, render_service
from tests.host.runtimes.test_traffic_switch import ID, MESH, declare


@pytest.mark.parametrize("render", [render_quadlet, render_service])
def test_expanded_variables_have_a_default(render):
    *_, unit = assignment_units(MeshOwner(MESH, "hellas"), fill(declare(), Values()).assignments[ID])
    _, text = render(unit)
    expanded = set(re.findall(r"\$\{?(\w+)", text.replace("$$", "")))
    defined = set(re.findall(r'(?m)^Environment="?(\w+)=', text.partition("[Service]")[2]))
    assert expanded and expanded <= defined
