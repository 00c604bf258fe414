"""A server's `evaluate_fn` can steer the training in Flower. Here it runs apart from the training, and cannot.

A rehearsal cannot see how that function reacts to a trained model. So the move refuses a server that gives it a say,
and the evaluator reports what it really does.
"""

import gc
from collections.abc import Callable
from numbers import Real
from typing import Any

from metisfl.faults import Fault
from metisfl_learner.adapters.flower.server_probe import ProbedServer
from metisfl_learner.adapters.flower.strategies import own_server_methods
from metisfl_learner.learner import LearnerContext

_ADVICE = "to stop early, use termination.plateau or termination.targetMetric"


def steering_differences(probed: ProbedServer) -> list[str]:
    """Return the difference of a server whose `evaluate_fn` may steer the training, or else nothing."""
    if probed.evaluate_fn is None:
        return []
    enclosed = gc.get_referents(*getattr(probed.evaluate_fn, "__closure__", None) or ())
    if methods := own_server_methods(probed):
        means = f"the app's own {', '.join(methods)}"
    elif probed.catches_exceptions:
        means = "an exception that main() catches"
    elif any(each is probed.strategy or each is probed.train_config for each in enclosed):
        means = "the strategy or its config"
    else:
        return []
    text = f"its evaluate_fn may steer the training through {means}, but here it runs apart from the training"
    return [f"{text}; nothing differs if it only measures; {_ADVICE}"]


def watched_evaluate_fn(probed: ProbedServer, context: LearnerContext) -> Callable[..., Any] | None:
    """Return the server's `evaluate_fn`, which reports AppDiffers if it raises or changes the strategy's settings.

    The result then has a caveat. Stopping the evaluator would not stop the training, which never waits for it.
    """
    if (evaluate_fn := probed.evaluate_fn) is None:
        return None

    def report(round: int, event: str) -> None:
        if not 0 < context.timeline.max_rounds <= round:
            context.warn(Fault.APP_DIFFERS, f"{event}, but here the training goes on as before; {_ADVICE}")

    def evaluate(round: int, *arguments: Any) -> Any:
        earlier, before = _settings(probed), _settings(probed)  # The app's config may change whenever it is asked for.
        try:
            result = evaluate_fn(round, *arguments)
        except (Exception, SystemExit) as error:
            report(round, f"evaluate_fn raised {type(error).__name__}, which ends Flower's training")
            raise
        if earlier == before != _settings(probed):
            report(round, "evaluate_fn changed the strategy or its config")
        return result

    # The two APIs are known by their number of arguments.
    if probed.server is None:
        return lambda round, arrays: evaluate(round, arrays)
    return lambda round, arrays, config: evaluate(round, arrays, config)


def _settings(probed: ProbedServer) -> object:
    """Return the numbers of one of Flower's strategies, and the configs that it would send to train."""
    if own_server_methods(probed):  # The move has named these, and they may need real results.
        return None
    configs = [request.config for request in probed.requests(min(2, probed.rounds), True)]
    return configs, {name: value for name, value in vars(probed.strategy).items() if isinstance(value, Real)}
