"""Chooses the round of a local baseline from the metrics that its site has sent, which may lack some. Pure."""

from collections.abc import Sequence

from metisfl.local_baseline import BaselineRound, Criterion, best_round
from metisfl.metrics.bounds import AT_LEAST

_SUBSTITUTES = (Criterion(), *(Criterion(name, maximise=True) for name in ("auc", "c_index", "accuracy")))


def best_reported_round(rounds: Sequence[BaselineRound], criterion: Criterion) -> BaselineRound:
    """Return the best round by what a site has sent. If it has kept the criterion's metric back, another one decides.

    A metric also counts as kept back if some rounds have only its bounds, because these are often the best ones.
    """
    sent = {name for each in rounds for name in each.metrics}
    usable = (each for each in (criterion, *_SUBSTITUTES) if each.metric in sent and each.metric + AT_LEAST not in sent)
    return best_round(rounds, next(usable, Criterion()))
