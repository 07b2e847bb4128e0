"""The first resolution on top of an earlier release's record loses nothing and restarts nothing."""

import pytest
from msgspec.structs import replace

from gitmesh.core.model.record import DataOrigin, Orphan
from gitmesh.core.model.refusal import Code
from tests.core.commit_sequence import (
    APP_VALUES,
    declared,
    deploy_first,
    deploy_next,
    old_record,
    resolve_as,
    resolve_next,
)
from tests.core.data.histories import BASE, NODES
from tests.core.resolve.support import APP, MESH_YAML

pytestmark = pytest.mark.rule("G8")
ENROLLED = {path: text for path, text in BASE.items() if path.startswith("nodes/")}
RELEASES = ("0.1.0", "0.5.0")


@pytest.mark.parametrize("release", RELEASES)
def test_unchanged_mesh_gets_the_record_and_declarations_of_a_new_one(release):
    upgraded, codes = resolve_next(old_record(release))
    new, _ = resolve_next(deploy_first())
    assert (codes, upgraded.record) == (set(), new.record)
    assert all(declared(upgraded, node) == declared(new, node) for node in NODES)


@pytest.mark.parametrize("release", RELEASES)
def test_manual_move_in_progress_stays_manual(release):
    record, origin = old_record(release), DataOrigin("athens", "/var/lib/mesh/app/data")
    entry = replace(record.of("app@athens"), places={"data": "/srv/app"}, moving={"data": origin})
    record = replace(record, assignments={**record.assignments, "app@athens": entry})
    after = deploy_next(record, ENROLLED, {APP: APP_VALUES + "place: {data: /srv/app}\n"})
    assert (after.of("app@athens").moving, after.transfers, after.orphans) == ({"data": origin}, {}, {})


@pytest.mark.parametrize(("release", "kept"), [("0.1.0", []), ("0.5.0", ["o1"])])
def test_withdrawn_purge_keeps_its_orphan_only_if_a_node_would_have_confirmed_it(release, kept):
    orphan = Orphan("directory", "wiki@athens", "data", "athens", "/srv/wiki", as_="wiki_athens")
    record = replace(old_record(release), purging={"o1": orphan}, next_orphan=2)
    assert deploy_next(record, {"purges.yaml": "[o1]"}).purging == {"o1": orphan}
    assert list(deploy_next(record).orphans) == kept


@pytest.mark.parametrize(("release", "codes"), [("0.4.0", []), ("0.5.0", [Code.SCHEMA])])
def test_endless_preview_lifetime_loads_only_where_it_was_accepted(release, codes):
    found = resolve_as(release, {"mesh.yaml": MESH_YAML + "previews: {lifetime: 9999999d}\n"})
    assert [each.code for each in found.refusals] == codes


def test_ratchet_file_is_ignored():
    deploy_first({"catalogue-ratchet.yaml": "exceptions: 1\n"})
