"""Works out the Federation that trains as a Flower app does."""

import inspect
import math
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pkgutil import resolve_name
from typing import Any

import numpy as np

from metisfl.text import listed
from metisfl_learner.adapters.flower.central_evaluation import steering_differences
from metisfl_learner.adapters.flower.mods import check_mods
from metisfl_learner.adapters.flower.own_code import Guard, OwnCode, examine, is_own_function
from metisfl_learner.adapters.flower.recorded_server import RecordedMessages, RecordedServer
from metisfl_learner.adapters.flower.server_files import paths_here, prepared_folders
from metisfl_learner.adapters.flower.server_probe import NotMovableError, ProbedServer, common_config, probe, probe_anew
from metisfl_learner.adapters.flower.strategies import (
    aggregation_of,
    flower_class,
    fraction_of,
    own_methods,
    without_own_code,
)
from metisfl_learner.learner import Weights

_OWN_RULE = {"rule": "Custom", "custom": {"entrypoint": "flower_rule:MyRule"}}
_NO_TIMEOUT_SECONDS = 86_400
"""The deadline of a round if the app has none. The default would drop slow clients once another has delivered."""

_EVALUATING_METHODS = {"aggregate_evaluate", "evaluate", "evaluate_round"}
_METRIC_FUNCTIONS = (
    "train_metrics_aggr_fn",
    "evaluate_metrics_aggr_fn",
    "fit_metrics_aggregation_fn",
    "evaluate_metrics_aggregation_fn",
)


@dataclass(frozen=True)
class MovedApp:
    """The parts of a project that replace the app's server."""

    strategy: str
    participants: int
    spec: dict[str, Any]
    """The fields of the Federation's spec, without the learners."""
    weights: Weights
    server: RecordedServer
    own_code: OwnCode
    accepts_failures: bool
    left_out: list[str]
    """What the app's server does besides training, each with its replacement."""
    folders: list[str]
    """The folders that the app's server creates when it starts."""


def move(
    components: Mapping[str, str],
    run_config: Mapping[str, Any],
    nodes: int,
    guard: Guard | None,
    own_aggregation: bool | None = None,
) -> MovedApp:
    """Import an app and ask its server. `components` is the table of that name in its pyproject.toml.

    The working directory must be a copy of the app's folder. `guard` calls a function so that it cannot write to the
    user's files; without one, the server gets no made-up results. `own_aggregation` says whether a rule runs the
    app's strategy, by default only if its aggregation differs. Raises NotMovableError, and whatever the app raises.
    """
    paths = paths_here()
    try:
        check_mods(resolve_name(components["clientapp"]))
    except ValueError as error:
        raise NotMovableError(str(error)) from error
    probed = probe(resolve_name(components["serverapp"]), run_config, nodes)
    strategy = probed.strategy
    first_requests = probed.requests(1, True)
    participants = len(first_requests)
    if not participants:
        raise NotMovableError("its strategy lets no client train")
    is_from_scratch = inspect.isabstract(flower_class(strategy))
    counterpart = without_own_code(strategy) if is_from_scratch and own_aggregation is not False else strategy
    aggregation, other_arithmetic = aggregation_of(counterpart, participants)

    # Both kinds alternate as in Flower, because a strategy may change its config from call to call.
    train_configs: list[Mapping[str, Any] | None] = []
    evaluate_configs: list[Mapping[str, Any] | None] = []
    evaluating_nodes = set()
    for round in range(1, probed.rounds + 1):
        requests = probed.requests(round, True) if round > 1 else first_requests
        train_configs.append(common_config(requests, probed.weights))
        evaluations = probed.requests(round, False)
        evaluate_configs.append(common_config(evaluations, probed.weights))
        evaluating_nodes.add(len(evaluations))
        if len(requests) != participants:
            raise NotMovableError(f"its strategy selects {participants} clients at first, {len(requests)} later")

    start = partial(probe_anew, components["serverapp"], run_config, nodes)
    folders, cleared = prepared_folders(paths, start)
    if cleared and own_aggregation is None:
        own_aggregation = True  # Only the rule starts the server before the clients train.
    if probed.record_keys[-1] != RecordedServer.record_keys[-1] and own_aggregation is None:
        own_aggregation = True  # Another weight than the number of examples may be a fraction.
    train = _recorded(train_configs)
    own_code = examine(probed, start, train, participants, guard, own_aggregation)
    differences = [*own_code.differences, *steering_differences(probed)]
    if cleared:
        differences.append(_lost_files(cleared, own_code.needs_rule, probed.evaluate_fn is not None))
    if own_code.needs_rule:
        aggregation = _OWN_RULE
    elif other_arithmetic:
        differences.append(other_arithmetic)

    spec: dict[str, Any] = {"aggregation": aggregation, "termination": {"maxRounds": probed.rounds}}
    if participants < nodes:
        spec["selection"] = {"type": "Random", "random": {"fraction": fraction_of(participants, nodes)}}
        if nodes in evaluating_nodes:
            spec["evaluation"] = {"allLearners": True}
        if any(_overrides(strategy, name) for name in ("configure_train", "configure_fit")):
            differences.append("sites are selected at random; if the strategy has its own choice, write a selection")

    if probed.has_stop_condition:
        differences.append("its should_stop is not called; use termination.plateau or termination.targetMetric")
    if probed.starts_again:
        differences.append("main() may start a strategy again; run each later stage as a federation of its own")

    accepts_failures = getattr(strategy, "accept_failures", True)
    if accepts_failures:
        seconds = math.ceil(min(probed.timeout or math.inf, _NO_TIMEOUT_SECONDS))
        spec["protocol"] = {"synchronous": {"quorumPercent": 1, "roundDeadlineSeconds": seconds}}
        spec.setdefault("selection", {})["minLearners"] = nodes

    evaluates = any(config is not None for config in evaluate_configs)
    server = RecordedServer(
        train=train,
        evaluate=_recorded(evaluate_configs) if evaluates else None,
        app=components["serverapp"] if probed.evaluate_fn else "",
        nodes=nodes,
        record_keys=probed.record_keys,
        differences=differences,
        has_own_aggregation=own_code.needs_rule and not probed.weights,
        schedule_end=probed.rounds if _has_schedule(probed, train_configs) else None,
        skipped_evaluations=[round for round, config in enumerate(evaluate_configs, 1) if evaluates and config is None],
    )
    left_out = _left_out(probed, server, evaluating_nodes)
    name = (type(strategy) if own_code.needs_rule else flower_class(counterpart)).__name__
    return MovedApp(name, participants, spec, probed.weights, server, own_code, accepts_failures, left_out, folders)


def _lost_files(folders: list[str], has_rule: bool, has_evaluator: bool) -> str:
    effects = ["a resume deletes them again, and other machines keep theirs" if has_rule else "a new run keeps them"]
    if has_evaluator:
        effects.append("the evaluator deletes them during a run, whenever it starts the server")
    return (
        f"its server deletes files in {listed(folders, 3)} when it starts, but here {', and '.join(effects)}; if "
        "clients keep their state there, use context.state instead"
    )


def _overrides(strategy: object, name: str) -> bool:
    return getattr(type(strategy), name, None) is not getattr(flower_class(strategy), name, None)


def _has_schedule(probed: ProbedServer, configs: list[Mapping[str, Any] | None]) -> bool:
    """Return whether the config changes in the app's rounds, which have these `configs`, or in 100 further ones."""
    try:
        later = [probed.requests(probed.rounds + step, True)[0].config for step in range(1, 101)]
        return len(_recorded([*configs, *later]).configs) > 1
    except Exception:  # noqa: BLE001 - the app's code may have values only for its own rounds
        return True


def _recorded(configs: list[Mapping[str, Any] | None]) -> RecordedMessages:
    """Return the configs of rounds 1, 2, … without repetitions. A round without requests has None."""
    by_round = {round: config for round, config in enumerate(configs, 1) if config is not None}
    round_keys = []
    for key in next(iter(by_round.values())):
        counts_rounds = all(repr(config.get(key)) == str(round) for round, config in by_round.items())
        # In an app with one round, any setting that is 1 equals the round.
        if counts_rounds and (len(by_round) > 1 or "round" in key):
            round_keys.append(key)

    changes: dict[int, Mapping[str, Any]] = {}
    for round, config in by_round.items():
        values = {key: _plain(value) for key, value in config.items() if key not in round_keys}
        if not changes:
            changes[1] = values
        elif values != changes[max(changes)]:
            changes[round] = values
    return RecordedMessages(configs=changes, round_keys=round_keys)


def _plain(value: Any) -> Any:
    """Return a value without NumPy's types, so that it can be written as Python code."""
    if isinstance(value, list):
        return list(map(_plain, value))
    if isinstance(value, float) and not math.isfinite(value):
        raise NotMovableError(f"its strategy sends the value {value}; send a large number instead")
    return value.item() if isinstance(value, np.generic) else value


def _left_out(probed: ProbedServer, server: RecordedServer, evaluating_nodes: set[int]) -> list[str]:
    strategy = probed.strategy
    left_out = ["what the server saves or logs; a run keeps the model and the metrics in its output folder"]
    left_out.append("files that the server writes for clients; they reach only its own machine, with --own-aggregation")
    own = [name for name in _METRIC_FUNCTIONS if is_own_function(getattr(strategy, name, None))]
    if own := own + [name for name in own_methods(strategy) if name in _EVALUATING_METHODS]:
        left_out.append(f"{', '.join(own)}; each metric is the mean of the sites' values, weighted by their examples")
    if (weight := probed.record_keys[-1]) != RecordedServer.record_keys[-1]:
        left_out.append(f"{weight} as the weight of metrics, if it is a fraction; a run then stops with AppDiffers")
    if evaluating_nodes - {0, server.nodes}:
        left_out.append("fraction_evaluate; the sites that train also evaluate, and all evaluate the last version")
    if server.app:
        left_out.append("checkpoints that evaluate_fn writes for certain rounds; a slow evaluator skips versions")
    if server.schedule_end:
        left_out.append(f"the schedule after round {probed.rounds}; for more rounds, edit the app and move it again")
    return left_out
