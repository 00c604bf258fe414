"""The `sitecustomize` of a release's processes while it writes an archive. It changes only dates and timing.

Certificates and offers are valid from 2020 to 2220, so that no test depends on the date. With STALLS_IN_ANALYSIS set to
`NAME STEP FILE`, a learner creates FILE instead of answering that step.
"""

import os
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

from metisfl.tls import authority
from metisfl_analyses import building

BEGIN, END = datetime(2020, 1, 1, tzinfo=UTC), datetime(2220, 1, 1, tzinfo=UTC)
_builder = authority._builder
_build_analysis = building.build_analysis
_answered = []


def _stalling_analysis(entry, *arguments, **options):
    analysis = _build_analysis(entry, *arguments, **options)
    name, step, file = os.environ["STALLS_IN_ANALYSIS"].split()
    contribute = analysis.contribute

    def stalling(rows, question):
        if entry.name == name and len(rows):
            _answered.append(question)
            if len(_answered) == int(step):
                Path(file).touch()
                time.sleep(600)
        return contribute(rows, question)

    analysis.contribute = stalling
    return analysis


authority._builder = lambda subject, key, _, __, issuer=None: _builder(subject, key, END - BEGIN, BEGIN, issuer)
if "offer" in sys.orig_argv:
    from metisfl_cli import offer_making as making

    _make_offers = making.make_offers
    making.make_offers = lambda source, code, sites, *_: _make_offers(source, code, sites, BEGIN, END)
if "STALLS_IN_ANALYSIS" in os.environ:
    building.build_analysis = _stalling_analysis
