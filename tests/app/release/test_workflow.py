"""The arguments in an application's workflow."""

import shlex

import pytest

from gitmesh.app.errors import UsageError
from gitmesh.app.release.workflow import script_arguments


def test_arguments_stay_text():
    words = ["shop", "my app", "--build-arg=TITLE=it's $(café) #1"]
    assert shlex.split(script_arguments(words)) == words


@pytest.mark.parametrize("value", ["${{ github.event.head_commit.message }}", "a\nb", "a\rb", "a\u2028b"])
def test_expressions_and_line_breaks_are_refused(value):
    with pytest.raises(UsageError):
        script_arguments(["shop", f"--build-arg=TITLE={value}"])
