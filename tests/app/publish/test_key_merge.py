"""Two edits of one YAML file merge only if they change different keys."""

from gitmesh.app.publish.key_merge import merge_keys


def test_adjacent_keys_merge():
    assert merge_keys(b"a: 1\nb: 1\n", b"a: 2\nb: 1\n", b"a: 1\nb: 3\n") == b"a: 2\nb: 3\n"


def test_change_from_one_to_true_is_a_competing_edit():
    assert merge_keys(b"a: 1\n", b"a: 2\n", b"a: true\n") is None
