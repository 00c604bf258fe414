"""The child process that runs a model's code for a program. It ends when it is terminated, or the program is gone."""

import json
import logging
import os
import pickle
import sys
import threading
from contextlib import ExitStack, suppress
from dataclasses import asdict
from functools import partial
from tempfile import TemporaryFile
from typing import IO

from metisfl.host.library_defaults import set_library_defaults
from metisfl.launcher.child import end, until_stopped
from metisfl.user_code.entrypoints import explain
from metisfl_driver.prediction import PredictionError
from metisfl_driver.prediction.given_data import paths_of
from metisfl_driver.prediction.messages import Load, Predict, encode_batch, receive, send, take_text
from metisfl_driver.prediction.models import Model, load_model
from metisfl_driver.prediction.reads import FileReads, absolute_path


class _Answers(logging.Handler):
    """Sends messages to the program. As a handler, it turns what the model's code logs or warns of into notes."""

    def __init__(self, pipe: IO[bytes], output: IO[bytes]) -> None:
        super().__init__(logging.WARNING)
        self._pipe = pipe
        self._output = output
        self._sending = threading.Lock()

    def send(self, kind: str, content: object = None) -> None:
        """Send what the code has printed to standard output since the last message, and then this one."""
        sys.stdout.flush()
        with self._sending:
            if printed := take_text(self._output):
                send(self._pipe, json.dumps(["output", printed]).encode())
            send(self._pipe, json.dumps([kind, content]).encode())

    def emit(self, record: logging.LogRecord) -> None:
        self.send("note", f"warning: {' '.join(record.getMessage().split())}")


def _serve(requests: IO[bytes], answers: _Answers) -> None:
    """Answer requests until this process is stopped. Then the model removes its temporary folders."""
    model: Model
    reads: FileReads
    with ExitStack() as loaded, until_stopped():
        while True:
            message = receive(requests)
            try:
                match pickle.loads(message):
                    case Load() as load:
                        loaded.close()
                        _adopt_surroundings(load)
                        reads = FileReads(partial(answers.send, "note"))
                        model = loaded.enter_context(load_model(load.request, reads))
                        answers.send("model", asdict(model.description))
                    case Predict(data, labelled, scoring):
                        reads.data = set(map(absolute_path, paths_of(data)))
                        for batch in model.batches(data, labelled=labelled, scoring=scoring):
                            answers.send("batch", encode_batch(batch))
                    case _:
                        del model
                        loaded.close()
            except PredictionError as error:
                answers.send("error", str(error))
            except Exception as error:  # noqa: BLE001 - one request must not end the process for the next ones
                answers.send("error", f"the model raised {explain(error)}")
            else:
                answers.send("end")


def _adopt_surroundings(load: Load) -> None:
    """Take the program's working folder, variables and settings, which may have changed since this process started."""
    with suppress(OSError):
        os.chdir(load.folder)
    if load.environment is not None:
        os.environ.clear()
        os.environ.update(load.environment)
    set_library_defaults()
    # Between two calls, a framework's idle threads would take the processors from the program.
    os.environ.setdefault("OMP_WAIT_POLICY", "passive")
    if load.libraries is not None:
        load.libraries.apply()


def main() -> None:
    # The model's code must neither read the requests nor print into the answers.
    requests = os.fdopen(os.dup(0), "rb", buffering=0)
    output = TemporaryFile("a+b", buffering=0)  # noqa: SIM115 - it lasts as long as the process
    answers = _Answers(os.fdopen(os.dup(1), "wb", buffering=0), output)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(output.fileno(), 1)
    logging.getLogger().addHandler(answers)
    logging.captureWarnings(True)
    _serve(requests, answers)
    end()


if __name__ == "__main__":
    main()
