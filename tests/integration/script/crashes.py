"""An error that stands for the crash of a script."""


class Crash:
    """Raises once, when it is called for the `at`-th time."""

    def __init__(self, at=0):
        self.at, self.calls = at, 0

    def __call__(self, *_, **__):
        self.calls += 1
        if self.calls == self.at:
            raise RuntimeError("out of memory")
