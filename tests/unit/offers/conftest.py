import pytest

from tests.unit.offers.staged import Stage


@pytest.fixture
def staged(tmp_path, monkeypatch):
    """Takes fields of the site's spec."""
    return lambda **settings: Stage(tmp_path, monkeypatch, **settings)
