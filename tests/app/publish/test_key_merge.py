"""Two edits of one YAML file merge only if they change different keys."""

import pytest

from gitmesh.app.publish.key_merge import merge_keys
from gitmesh.repo.yaml.edit import put


def test_adjacent_keys_merge():
    assert merge_keys(b"a: 1\nb: 1\n", b"a: 2\nb: 1\n", b"a: 1\nb: 3\n") == b"a: 2\nb: 3\n"


def test_change_from_one_to_true_is_a_competing_edit():
    assert merge_keys(b"a: 1\n", b"a: 2\n", b"a: true\n") is None


@pytest.mark.parametrize("whole", [b"a: 2\n", b"a: [2]\n"])
@pytest.mark.parametrize("part", [b"a: {b: {c: 2}}\n", b"a: {b: {c: 1}, d: 1}\n"])
def test_replacing_a_map_competes_with_an_edit_inside_it(whole, part):
    base = b"a: {b: {c: 1}}\n"
    assert merge_keys(base, whole, part) is None
    assert merge_keys(base, part, whole) is None


def test_removing_a_map_conflicts_with_adding_a_key_to_it():
    base, removed, added = b"a: 1\nb:\n  x: 1\n", b"a: 1\n", b"a: 1\nb:\n  x: 1\n  z: 2\n"
    assert merge_keys(base, added, removed) is None
    assert merge_keys(base, removed, added) is None


def test_a_new_empty_value_is_not_overwritten():
    for empty in (b"null", b"{}"):
        assert merge_keys(b"a: 1\n", b"a: 1\nb: 2\n", b"a: 1\nb: %b\n" % empty) is None


def test_both_may_add_the_first_key_of_a_map():
    ours, theirs = (put(b"a: 1\n", ["b", key], 1) for key in "xz")
    assert merge_keys(b"a: 1\n", ours, theirs) == put(theirs, ["b", "x"], 1)
