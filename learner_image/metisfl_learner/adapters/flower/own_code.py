"""Decides what becomes of an app's own server code: it is run, has no effect, or is named as a difference."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from metisfl_learner.adapters.flower.recorded_server import RecordedMessages
from metisfl_learner.adapters.flower.rehearsal import Findings, Rehearsals
from metisfl_learner.adapters.flower.server_probe import ProbedServer
from metisfl_learner.adapters.flower.strategies import own_server_methods, without_own_code

_OTHER_INPUTS = "its aggregation also depends on evaluations, chance or integer arrays, which the rule does not repeat"
_NOT_RESUMED = (
    "its strategy has state that a resume or a restart of the controller loses; keep that in attributes that can be "
    "pickled"
)


@dataclass(frozen=True)
class OwnCode:
    differences: Sequence[str] = ()
    needs_rule: bool = False
    """Whether a `StrategyRule` aggregates."""
    sent_keys: Sequence[str] = ()
    """The keys of the config that the rule sends as values."""
    is_rehearsed: bool = True
    """Whether all of the code has run. Otherwise, `sent_keys` has all known keys, and the rule may send others."""


Guard = Callable[[Callable[[], OwnCode]], OwnCode]


def examine(
    probed: ProbedServer,
    start: Callable[[], ProbedServer],
    configs: RecordedMessages,
    participants: int,
    guard: Guard | None,
    own_aggregation: bool | None,
) -> OwnCode:
    """Rehearse the server if it has code of its own. `start` probes it anew, and it sends `configs` without results."""
    methods = own_server_methods(probed)
    if not (methods or probed.evaluate_fn or any(map(is_own_function, vars(probed.strategy).values()))):
        return OwnCode(needs_rule=bool(own_aggregation))

    aggregates = not {"aggregate_train()", "aggregate_fit()"}.isdisjoint(methods)
    all_keys = sorted({key for config in configs.configs.values() for key in config})
    if guard is None:
        reason = "that was not tried, because only Linux with Landlock can keep it from overwriting your files"
        difference = f"its own {', '.join(methods) or 'server code'} may affect training; {reason}"
        needs_rule = aggregates if own_aggregation is None else own_aggregation
        return OwnCode([difference], needs_rule, all_keys if needs_rule else (), is_rehearsed=False)

    def rehearsed() -> OwnCode:
        rehearsals = Rehearsals(start, configs, participants)
        found = rehearsals.against_flower()
        may_differ = found.has_other_aggregation or found.aggregation_error or (found.error and aggregates)
        if may_differ if own_aggregation is None else own_aggregation:
            return _with_rule(rehearsals, found, all_keys)
        found.error = found.error or found.aggregation_error
        counterpart = type(without_own_code(probed.strategy)).__name__
        other = f"its server changes the model otherwise than {counterpart}; to run that, use --own-aggregation"
        return OwnCode(_texts(found, other, "any results"))

    return guard(rehearsed)


def is_own_function(value: object) -> bool:
    return callable(value) and not str(getattr(value, "__module__", "")).startswith("flwr.")


def _with_rule(rehearsals: Rehearsals, found: Findings, all_keys: Sequence[str]) -> OwnCode:
    """Describe a server whose strategy the rule runs. `found` is how it departs from Flower's class."""
    resumed = running = rehearsals.against_rule()
    if resumed.has_other_aggregation or resumed.changing_keys or resumed.error or resumed.others - found.others:
        running = rehearsals.against_rule(restarts=())
    differences = _texts(running, _OTHER_INPUTS, "evaluations")
    if resumed != running:
        differences.append(_NOT_RESUMED)
    if found.aggregation_error or found.error:
        return OwnCode(differences, True, sorted({*all_keys, *found.changing_keys}), is_rehearsed=False)
    return OwnCode(differences, True, sorted(found.changing_keys - running.changing_keys))


def _texts(found: Findings, other_aggregation: str, missing_inputs: str) -> list[str]:
    texts = [
        f"its server chooses {key} as it runs, but here {key} does not follow the results"
        for key in found.changing_keys
    ]
    if found.has_other_aggregation:
        texts.append(other_aggregation)
    if found.error:
        texts.append(
            f"its own server code may affect training, but here its config, model and number of rounds do not follow "
            f"{missing_inputs} (with made-up results, it raised {found.error})"
        )
    return sorted([*texts, *found.others])
