"""What the workers of the cluster tests share. Locks of files also exclude threads, which stand for workers here."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from tests.support.sharing import Shared


def test_the_first_user_keeps_a_resource_until_the_last_is_done(tmp_path):
    shared, happened, second_uses, first_is_done = Shared(tmp_path), [], Event(), Event()

    @contextmanager
    def resource():
        happened.append("set up")
        yield
        happened.append("torn down")

    def second():
        with shared.using("operator", resource()):
            second_uses.set()
            assert first_is_done.wait(60)
            happened.append("used")

    with ThreadPoolExecutor() as pool, shared.using("operator", resource()):
        other = pool.submit(second)
        assert second_uses.wait(60)
        first_is_done.set()
    other.result()
    assert happened == ["set up", "used", "torn down"]

    second()  # A worker that comes late sets it up again.
    assert happened[3:] == ["set up", "used", "torn down"]


def test_only_the_first_worker_computes(tmp_path):
    assert [Shared(tmp_path).once("images", lambda name=name: name) for name in "ab"] == ["a", "a"]
