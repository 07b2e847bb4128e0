"""A quiet server's uploads are small, and continue a history whose segments are not in pieces."""

import pytest
from msgspec.structs import replace

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.core.model import codec
from gitmesh.core.model.wal import PIECES, select_history
from gitmesh.host.backup.wal.replay import replayed_server
from gitmesh.host.backup.wal.state import load_target, save_target
from gitmesh.host.data.drivers.postgres_load import Psql
from tests.host.backup.logged_server import logged_server, next_second
from tests.host.backup.replay_containers import replay_containers

pytestmark = pytest.mark.real
NOISE = (
    "SELECT pg_logical_emit_message(true, '', string_agg(md5(n::text), '')) FROM generate_series(1, 20000) n"
)


@pytest.fixture
def logged(tmp_path, monkeypatch):
    with logged_server(tmp_path, monkeypatch) as server, replay_containers(monkeypatch, find_postgres()):
        yield server


def upload(server, id_, *statements):
    """Save a new row, and return the bytes that this stored and whether it used pieces."""

    def stored():
        return sum(each.stat().st_size for each in server.storage.rglob("*") if each.is_file())

    before = stored()
    server.sql(f"INSERT INTO orders VALUES ({id_})", *statements)
    listing = server.repository.run("ls", "--no-lock", server.save_now().id)
    return stored() - before, PIECES.encode() in listing


def restored(server, second=None):
    history = select_history(server.snapshots(), second and second + 1)
    folder = server.root.path / "replay"
    with replayed_server(server.repository, history, second, folder, lambda _: None) as replayed:
        return list(map(int, Psql(replayed).query("postgres", "SELECT id FROM public.orders ORDER BY id")))


def test_pieces_are_cheap_and_replay_in_one_history_with_whole_segments(logged, monkeypatch):
    logged.sql("CREATE TABLE orders (id int)")
    logged.take_base()
    upload(logged, 1, "SELECT pg_switch_wal()", NOISE)
    with monkeypatch.context() as before_0_7_0:
        before_0_7_0.setattr("gitmesh.host.backup.wal.upload.is_worth_splitting", lambda *_: False)
        cost, is_split = upload(logged, 2)
    assert cost > 100_000 and not is_split

    upload(logged, 3)
    second = next_second()
    cost, is_split = upload(logged, 4)
    assert cost < 50_000 and is_split
    assert restored(logged, second) == [1, 2, 3]

    assert not upload(logged, 5, NOISE)[1]
    logged.crash()
    logged.server.start()
    assert upload(logged, 6)[1]
    assert restored(logged) == [1, 2, 3, 4, 5, 6]


def test_the_target_that_0_7_0_stored_is_read(logged, monkeypatch):
    encode, target = codec.encode, replace(logged.target, image="postgres")
    with monkeypatch.context() as patch:
        patch.setattr(codec, "encode", lambda value: encode(value) | {"may-split": True})
        save_target(logged.root, target)
    assert load_target(logged.root, target.identity) == target
