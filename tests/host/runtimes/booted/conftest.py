import pytest

pytest.register_assert_rewrite("tests.host.runtimes.booted.web_service")
