"""Only text that may leave NFC makes every command compose the whole deployment."""

import pytest

from gitmesh.repo.yaml.normal_form import may_not_be_normal


@pytest.mark.parametrize("text", ["Zürich", "हिन्दी", "สวัสดี", "made with \u2764\ufe0f"])
def test_marks_inside_normal_text_need_no_composing(text):
    assert not may_not_be_normal({"mesh.yaml": f"about: {text}\n".encode()})


@pytest.mark.parametrize(
    "text", ["Zu\u0308rich", "\u0301", "'\u0301'", "${a:b}\u0301", "\u1161", ">\n  \u0301", r'"\u0301"']
)
def test_mark_that_may_follow_other_text_needs_composing(text):
    assert may_not_be_normal({"mesh.yaml": f"about: {text}\n".encode()})
