"""Translates a Flower strategy to fields of a Federation, and finds what the translation leaves out."""

import copy
import inspect
from collections.abc import Iterator
from typing import Any

import numpy as np
from flwr.server.strategy import FedAvg as OlderFedAvg
from flwr.serverapp.strategy import FedAvg, Strategy
from flwr.serverapp.strategy.multikrum import select_multikrum

from metisfl.extensions import flower as flower_rules
from metisfl_learner.adapters.flower.mods import CLIPPING
from metisfl_learner.adapters.flower.server_probe import NotMovableError, ProbedServer


def flower_class(instance: object) -> type:
    """Return the nearest of Flower's own classes among the class of the instance and its bases."""
    return next((base for base in type(instance).__mro__ if base.__module__.startswith("flwr.")), type(instance))


def own_methods(instance: object) -> Iterator[str]:
    """Yield the names of the methods of Flower's class that the app overrides, except for special methods."""
    for name, function in inspect.getmembers(flower_class(instance), inspect.isfunction):
        method = getattr(instance, name)
        if getattr(method, "__func__", method) is not function and not name.startswith("__"):
            yield name


def own_server_methods(probed: ProbedServer) -> list[str]:
    """Return the methods that the app overrides in its strategy or in its Server, each as "name()"."""
    return [f"{name}()" for owner in filter(None, (probed.strategy, probed.server)) for name in own_methods(owner)]


def without_own_code(strategy: Any) -> Any:
    """Return Flower's class with the strategy's settings, or FedAvg if the strategy is written from scratch."""
    if inspect.isabstract(flower_class(strategy)):
        return plain_mean(strategy)
    plain = copy.copy(strategy)
    plain.__class__ = flower_class(strategy)
    for name in vars(plain).keys() & set(own_methods(strategy)):
        delattr(plain, name)
    plain.fit_metrics_aggregation_fn = plain.train_metrics_aggr_fn = lambda *_: {}
    return plain


def plain_mean(strategy: Any) -> Any:
    """Return the FedAvg of the strategy's API, with the strategy's names of records."""
    plain = FedAvg() if isinstance(strategy, Strategy) else OlderFedAvg()
    vars(plain).update({name: value for name, value in vars(strategy).items() if name.endswith("_key")})
    return without_own_code(plain)


def aggregation_of(strategy: Any, participants: int) -> tuple[dict[str, Any], str]:
    """Return `spec.aggregation` for rounds with so many participants, and how it differs from the strategy, if it does.

    Raises NotMovableError if the strategy has no counterpart.
    """
    name = flower_class(strategy).__name__
    # The two APIs of Flower name these differently.
    attackers = getattr(strategy, "num_malicious_nodes", getattr(strategy, "num_malicious_clients", 0))
    selected = getattr(strategy, "num_nodes_to_select", getattr(strategy, "num_clients_to_keep", 0))
    match name:
        case "FedAvgM" if strategy.server_opt:
            rate, momentum = decimal(strategy.server_learning_rate), decimal(strategy.server_momentum)
            return {"serverOptimizer": {"type": "Momentum", "learningRate": rate, "momentum": momentum}}, ""
        case "FedAvg" | "FedAvgM" | "FedProx":  # With FedProx, the client adds the term.
            return {"rule": "FedAvg"}, ""
        case "FedAdagrad" | "FedAdam" | "FedYogi":
            return _rule(name, {key: getattr(strategy, key) for key in getattr(flower_rules, name).defaults}), ""
        case "FedMedian":
            return {"rule": "Median"}, ""
        case "FedTrimmedAvg":
            # Flower rounds the number of trimmed values down, and TrimmedMean rounds it up.
            fraction = fraction_of(int(strategy.beta * participants), participants)
            return {"rule": "TrimmedMean", "trimmedMean": {"fraction": fraction}}, ""
        case "Krum" | "MultiKrum" if selected > 1:
            return _rule("MultiKrum", {"num_malicious_nodes": attackers, "num_nodes_to_select": selected}), ""
        case "Krum" | "MultiKrum":
            return {"rule": "Krum", "krum": {"byzantine": attackers}}, ""
        case "Bulyan" if getattr(strategy, "selection_rule", None) is select_multikrum:
            return _rule(name, {"num_malicious_nodes": attackers}), ""
        case "Bulyan":
            difference = "Bulyan here follows its paper, and may choose other updates than Flower's class"
            return {"rule": "Bulyan", "bulyan": {"byzantine": attackers}}, difference
    if name.startswith(("DifferentialPrivacy", "DPFedAvg")):
        raise NotMovableError(f"{name} is not translated; move the strategy that it wraps, and then {CLIPPING}")
    if name.startswith("FedXgb"):
        raise NotMovableError(f"{name} exchanges trees; use an analysis of boosted trees (docs/tables/analyses.md)")
    raise NotMovableError(
        f"{type(strategy).__name__} has no counterpart; move the app with FedAvg, and then write the strategy as a "
        "rule (docs/training/aggregation.md)"
    )


def fraction_of(part: int, whole: int) -> str:
    """Return a decimal fraction whose product with `whole` is `part` when rounded up."""
    return decimal(part * 10**9 // whole / 10**9)


def decimal(value: float) -> str:
    return str(np.format_float_positional(value, precision=12, trim="-"))


def _rule(name: str, constants: dict[str, float]) -> dict[str, Any]:
    parameters = {key: str(value) for key, value in constants.items()}
    return {"rule": "Custom", "custom": {"entrypoint": f"{flower_rules.__name__}:{name}", "parameters": parameters}}
