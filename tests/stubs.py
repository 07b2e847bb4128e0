"""Replace the functions around a guard, so that a test can describe the state that it judges."""

from unittest.mock import Mock


def stub(monkeypatch, module, **results):
    """Replace functions of `module` with the children of one mock, which records the order of their calls."""
    calls = Mock()
    for name, result in results.items():
        getattr(calls, name).return_value = result
        monkeypatch.setattr(module, name, getattr(calls, name))
    return calls
