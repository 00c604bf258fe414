"""The thread that runs the kernels. It folds verified uploads while others still arrive.

Work is queued in the order of the calls, which all come from the event loop, and each call returns a future of that
loop. If a future is cancelled before its work starts, the work is skipped. Folds are done in order, and before a
`finish` that was queued after them. Checks do not wait for folds.

A pass over the sums costs more than one model does. So a fold waits for about as long as a fold takes, in case other
uploads arrive that can share its pass. The last folds of a round are usually done in the same pass as `finish`.
"""

import asyncio
import queue
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field

from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.compiler_process import CompilerProcess, cached_kernels
from metisfl_controller.aggregation.kernels import runtime
from metisfl_controller.aggregation.kernels.flaws import Search
from metisfl_controller.aggregation.kernels.runtime import Compiling
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.rule import Rule, Staged

MAX_PATIENCE_SECONDS = 0.02
"""Maximum time that a fold waits for others. With more, uploads would have to wait for memory."""


@dataclass
class _Fold:
    upload: Staged
    done: asyncio.Future[None]
    """A future of the event loop, so that one wake-up of the loop completes all folds of a pass."""


@dataclass
class _Finish:
    last: Sequence[Staged]
    done: Future[Buffer] = field(default_factory=Future)


@dataclass
class _Call:
    """A queued function call that is neither a fold nor a finish.

    With `barrier`, it runs after all folds that were queued before it, and before all later ones.
    """

    run: Callable[[], None]
    barrier: bool


_Item = _Fold | _Finish | _Call
_CLOSE = _Call(lambda: None, barrier=True)


class Engine:
    """Owns the aggregation thread, which `close` ends. Until then, every future that was returned completes."""

    def __init__(self, threads: int, compiler: CompilerProcess | None = None) -> None:
        """Start the aggregation thread.

        `compiler` is a process that is already compiling the kernels for the first call of `compile`.
        """
        self.threads = threads
        self._compiler = compiler
        self._queue: queue.SimpleQueue[_Item] = queue.SimpleQueue()
        self._rule: Rule | None = None
        self._base: Buffer | None = None
        self._waiting: list[_Fold] = []
        self._patience_seconds = 0.0
        self.seconds = 0.0
        """Time spent on folding and finishing since the round began."""
        self.compiling: Compiling | None = None
        """The progress while kernels are compiled; None otherwise, also while they are only loaded from the cache."""
        self._thread = threading.Thread(target=self._run, name="aggregation", daemon=True)
        self._thread.start()
        self._ready = self._submit(lambda: runtime.configure(threads))

    def ready(self) -> asyncio.Future[str]:
        """Return a future that is done once kernels can run. Its result is the name of Numba's threading layer."""
        return asyncio.wrap_future(self._ready)

    def compile(self, kernels: Iterable[Kernel]) -> asyncio.Future[None]:
        """Compile kernels, or load them from the cache, before a round needs them. Only the engine's thread iterates
        over `kernels`."""

        def compile_all() -> None:
            compiler_progress = self._compiler.progress() if self._compiler else ()
            cached_before = cached_kernels()
            try:
                for progress in runtime.compiling(kernels, compiler_progress):
                    # A growing cache shows that kernels are being compiled, and not only loaded.
                    if self._compiler or cached_kernels() > cached_before:
                        self.compiling = progress
            finally:
                self.compiling = None

        return asyncio.wrap_future(self._submit(compile_all))

    def begin(self, rule: Rule, base: Buffer | None = None) -> asyncio.Future[None]:
        """Start a round with this rule. `base` is the model from which the round's updates were trained."""

        def start() -> None:
            self._rule = rule
            self._base = base
            self.seconds = 0.0
            rule.reset()

        return asyncio.wrap_future(self._submit(start, barrier=True))

    def fold(self, upload: Staged) -> asyncio.Future[None]:
        """Queue a verified upload to be added to the sums. The future is done when its memory can be reused.

        The upload must be encoded as the rule expects.
        """
        item = _Fold(upload, asyncio.get_running_loop().create_future())
        self._queue.put(item)
        return item.done

    def finish(self, last: Sequence[Staged] = ()) -> asyncio.Future[Buffer]:
        """Complete the queued folds, add the `last` uploads, and return a future of the new global model.

        The future raises ValueError if there are no uploads, or if the model would not be finite.
        """
        item = _Finish(last)
        self._queue.put(item)
        return asyncio.wrap_future(item.done)

    def flaw(self, encoding: Encoding, content: Buffer) -> asyncio.Future[str | None]:
        """Check an upload on the aggregation thread.

        The future's result says why the upload cannot be used, such as a tensor with NaN. It is None for a valid
        upload.
        """
        return asyncio.wrap_future(self._submit(lambda: Search(encoding).flaw(content)))

    def run[T](self, call: Callable[[], T], *, after_folds: bool = False) -> asyncio.Future[T]:
        """Run any other function that uses kernels. It does not wait for folds, unless `after_folds` is set."""
        return asyncio.wrap_future(self._submit(call, barrier=after_folds))

    def close(self) -> None:
        """End the thread after all queued work."""
        self._queue.put(_CLOSE)
        self._thread.join()

    def _submit[T](self, call: Callable[[], T], *, barrier: bool = False) -> Future[T]:
        """Queue a call for the aggregation thread, and return its future. With `barrier`, earlier folds run first."""
        future: Future[T] = Future()
        self._queue.put(_Call(lambda: _run_unless_cancelled(future, call), barrier))
        return future

    def _run(self) -> None:
        while self._handle_next_item():
            pass
        self._fold_waiting()

    def _handle_next_item(self) -> bool:
        """Handle one item of the queue, or fold the uploads that have waited long enough.

        Returns False once the engine has been closed. This is a separate method so that references to the item's models
        are dropped when it returns.
        """
        match self._wait_for_item():
            case None:
                self._fold_waiting()
            case _Fold() as item:
                self._waiting.append(item)
                if self._rule is None or len(self._waiting) >= self._rule.models_per_pass:
                    self._fold_waiting()
            case _Finish(last, done):
                self._finish(last, done)
            case item if item is _CLOSE:
                return False
            case _Call(run, barrier):
                if barrier:
                    self._fold_waiting()
                run()
        return True

    def _wait_for_item(self) -> _Item | None:
        """The next item, or None if the waiting folds have waited long enough."""
        try:
            return self._queue.get(timeout=self._patience_seconds if self._waiting else None)
        except queue.Empty:
            return None

    def _take_waiting(self) -> list[_Fold]:
        """Empty the list of waiting folds, and return those that were not cancelled."""
        folds = self._waiting
        self._waiting = []
        return [item for item in folds if not item.done.cancelled()]

    def _fold_waiting(self) -> None:
        """Add the waiting uploads to the sums in one pass, and complete their futures."""
        batch = self._take_waiting()
        if not batch:
            return

        started = time.perf_counter()
        try:
            assert self._rule is not None, "fold without begin"
            self._rule.fold([item.upload for item in batch], self._base)
        except BaseException as error:  # noqa: BLE001 - it belongs to whoever awaits the futures
            _complete(batch, error)
        else:
            _complete(batch)

        elapsed_seconds = time.perf_counter() - started
        self.seconds += elapsed_seconds
        self._patience_seconds = min(elapsed_seconds, MAX_PATIENCE_SECONDS)

    def _finish(self, last: Sequence[Staged], done: Future[Buffer]) -> None:
        """Compute the new model with the waiting and the `last` uploads, and make it the result of `done`."""
        if not done.set_running_or_notify_cancel():
            return
        waiting = self._take_waiting()
        base = self._base
        self._base = None

        def end() -> Buffer:
            assert self._rule is not None, "finish without begin"
            return self._rule.finish(base, [*(item.upload for item in waiting), *last])

        started = time.perf_counter()
        _run_and_set_outcome(done, end)
        # The error belongs to the round, not to the last uploads.
        _complete(waiting)
        self.seconds += time.perf_counter() - started


def _complete(folds: Sequence[_Fold], error: BaseException | None = None) -> None:
    """Complete the futures of folds. Call it from the aggregation thread."""
    futures = [item.done for item in folds]

    def on_loop() -> None:
        for future in futures:
            if future.cancelled():
                continue
            if error is None:
                future.set_result(None)
            else:
                future.set_exception(error)

    if futures:
        with suppress(RuntimeError):  # The loop is closed, so nobody waits for them.
            futures[0].get_loop().call_soon_threadsafe(on_loop)


def _run_unless_cancelled[T](future: Future[T], call: Callable[[], T]) -> None:
    if future.set_running_or_notify_cancel():
        _run_and_set_outcome(future, call)


def _run_and_set_outcome[T](future: Future[T], call: Callable[[], T]) -> None:
    """Run `call`, and complete the future with its result or its exception."""
    try:
        result = call()
    except BaseException as error:  # noqa: BLE001 - it belongs to whoever awaits the future
        future.set_exception(error)
    else:
        future.set_result(result)
