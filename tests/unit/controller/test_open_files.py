"""Files that learners' connections leave to the controller's state."""

import resource
import threading

import pytest

from metisfl_controller.open_files import max_connections, max_rest_connections, wait_for_free_files


@pytest.mark.parametrize("limit", [64, 256, 1024, 65536, resource.RLIM_INFINITY])
def test_connections_leave_files_to_everything_else(limit: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (limit, limit))
    left = (1 << 31) - 1 - max_connections() if limit == resource.RLIM_INFINITY else limit - max_connections()
    assert limit == resource.RLIM_INFINITY or left - max_rest_connections() >= min(384, limit * 3 // 8)


def test_a_commit_waits_for_free_files() -> None:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    waiting = threading.Thread(target=wait_for_free_files)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, before[1]))
    try:
        waiting.start()
        waiting.join(0.3)
        assert waiting.is_alive()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
    waiting.join(30)
    assert not waiting.is_alive()
