"""The process of a site's or a coordinator's service: its log, its signals and its lock."""

import logging
import signal
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Literal, Protocol

from metisfl_site.offers import OfferError
from metisfl_site.offers.daemon import service_lock
from metisfl_site.offers.daemon.problems import Problems


class Folder(Protocol):
    @property
    def root(self) -> Path: ...

    def settings(self) -> object: ...


def serve_until_signal(
    service: Literal["site", "coordinator"], folder: Folder, run: Callable[[threading.Event], None]
) -> None:
    """Call `run` with an event that SIGTERM and Ctrl-C set, unless another service uses the folder.

    Raises OfferError and OSError.
    """
    logging.basicConfig(format="%(asctime)s %(message)s")
    for name in ("metisfl_site.offers", "metisfl_coordinator"):
        logging.getLogger(name).setLevel(logging.INFO)
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    try:
        folder.settings()
        with service_lock.taken(folder.root, patience=2) as is_only_service:
            if is_only_service:
                run(stop)
    except OfferError, OSError:
        Problems(folder.root, service).deliver_failed_start()
        raise
    if not is_only_service:
        raise OfferError(f"another `metisfl {service} serve` uses {folder.root}")
