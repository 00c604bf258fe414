"""Lets a test decide which deadlines of a controller in another process expire.

No lease of such a controller expires unless the test allows it, so a learner that stalls on a busy machine is not lost.
The test gives its rounds a long deadline, and skips the time until then. `clocks` has the same for this process.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.waiting import eventually

DEADLINES_VARIABLE = "TEST_DEADLINES"


@dataclass(frozen=True)
class Deadlines:
    folder: Path

    def skip(self, seconds: float) -> None:
        """Advance the controller's clock, and wait until it has checked its deadlines. After more than five minutes in
        all, the certificates that it issues are not valid yet."""
        request = self.folder / "skip"
        request.with_suffix(".new").write_text(str(self._skipped() + seconds))
        request.with_suffix(".new").replace(request)
        eventually(lambda: not request.exists(), "the controller has advanced its clock")

    @contextmanager
    def expiring(self, learner: str) -> Iterator[None]:
        """Within the block, this learner's lease expires as usual."""
        file = self.folder / f"{learner}.expires"
        file.touch()
        try:
            yield
        finally:
            file.unlink()

    def check_all_leases_once(self) -> None:
        """At the controller's next check, every lease expires as usual."""
        (self.folder / "all-expire").touch()

    def run_controller(self) -> int:
        """The controller's `main`, with these deadlines."""
        from metisfl_controller.__main__ import main

        self.install()
        return main()

    def install(self) -> None:
        """Call this in the controller's process, before it starts."""
        from metisfl_controller import service
        from metisfl_controller.state.registry import Registry

        clock, expired = service.steady_clock(), Registry.expired
        skipped = self._skipped()

        def allowed_to_expire(registry, now):
            """The controller calls this at each tick, just before it checks the deadline of its round."""
            nonlocal skipped
            if (self.folder / "skip").exists():
                (self.folder / "skip").replace(self.folder / "skipped")
                skipped = self._skipped()
            learners = expired(registry, now)
            if (self.folder / "all-expire").exists():
                (self.folder / "all-expire").unlink()
                return learners
            return [learner for learner in learners if (self.folder / f"{learner.id}.expires").exists()]

        service.steady_clock = lambda: lambda: clock() + skipped
        Registry.expired = allowed_to_expire

    def _skipped(self) -> float:
        file = self.folder / "skipped"
        return float(file.read_text()) if file.exists() else 0.0
