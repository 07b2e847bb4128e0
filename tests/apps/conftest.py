import pytest

pytest.register_assert_rewrite("tests.apps.batches", "tests.apps.scenarios")
