"""A health check that passes on a closed port is no evidence that a configuration has served."""

from gitmesh.assess.outcomes import known_outcomes
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from tests.app.waiting.scripted_nodes import failed, node, runs, status


def test_outcomes_since_the_port_closed_are_unknown():
    def results(*conditions):
        logged = [ConfigOutcome(n, n, ConfigResult.HEALTHY, at) for n, at in enumerate((100, 990, 1200))]
        athens = node("athens", **runs("blog@athens"), outcomes={"blog@athens": logged})
        found = known_outcomes(status(athens, node("delphi", *conditions)), {}, "blog@athens")
        return [each.result for each in found]

    def closed(id_):
        return failed("caddy@delphi", Reason.PORT_UNREACHABLE, since=1000, on=id_)

    assert results(closed("blog@athens")) == ["healthy", "unknown", "unknown"]
    assert results(closed("shop@athens")) == ["healthy"] * 3
