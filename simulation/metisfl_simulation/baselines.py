"""The baselines of a sweep: all data at one learner, and each site alone.

Both are the federation itself, in which one site trains and all sites evaluate. They are therefore scored on the
federation's held-out examples, however the user's code divides the data.
"""

import inspect
import os
from collections.abc import Sequence

from metisfl.extensions import Candidate, Selection
from metisfl.spec import FederationSpec
from metisfl.variables import LearnerVariable
from metisfl_simulation.errors import InputError
from metisfl_simulation.support import refusals

MAX_SITES_ALONE = 20


class OneSite(Selection):
    """Selects the learner in the parameter `site`."""

    def select(self, candidates: Sequence[Candidate], count: int) -> list[Candidate]:
        return [candidate for candidate in candidates if candidate.learner == self.parameters["site"]]


class AllData(OneSite):
    """Selects the client to which a simulation's workers give the training examples of all clients."""

    def select(self, candidates: Sequence[Candidate], count: int) -> list[Candidate]:
        if os.environ.get(LearnerVariable.CONTROLLER) != "simulation":
            raise ValueError("only a simulation gives one learner the data of all")
        return super().select(candidates, count)


def site_names(spec: FederationSpec) -> list[str]:
    return [f"{group.name}-{ordinal}" for group in spec.training_groups for ordinal in range(group.size)]


def pooling_client(spec: FederationSpec) -> str | None:
    """Return the client that trains on the examples of all clients, if the spec is that baseline."""
    custom = spec.selection.custom
    return custom.parameters["site"] if custom and custom.entrypoint == f"{__name__}:AllData" else None


def baseline_methods(kind: str, spec: FederationSpec) -> dict[str, dict[str, object]]:
    """Return the overrides of the baselines of one kind, by their names. Raises InputError."""
    sites = site_names(spec)
    if any(group.external or group.aggregator for group in spec.learner_groups):
        raise InputError("baselines need all data on this machine, so they exclude external sites and aggregators")
    if kind == "alone":
        if len(sites) > MAX_SITES_ALONE:
            raise InputError(f"the baseline alone is for up to {MAX_SITES_ALONE} sites; use evaluation.localBaseline")
        return {f"{site} alone": _overrides(spec, "OneSite", site) for site in sites}
    if kind != "central":
        raise InputError(f"there is no baseline {kind!r}; choose central or alone")
    if spec.training.steps:
        raise InputError("with training.steps, the baseline central would see fewer examples; set training.epochs")
    if problems := refusals(spec.model_copy(update={"privacy": None, "topology": type(spec.topology)()})):
        raise InputError(f"the baseline central needs a simulation, but {problems[0]}")
    return {"central": _overrides(spec, "AllData", sites[0])}


def _overrides(spec: FederationSpec, selection: str, site: str) -> dict[str, object]:
    """Return the overrides with which one site trains, without anything that serves the federation."""
    custom = {"entrypoint": f"{__name__}:{selection}", "learners": 1, "parameters": {"site": site}}
    overrides: dict[str, object] = {
        **{section: {} for section in ("aggregation", "protocol", "topology", "transport")},
        **dict.fromkeys(("privacy", "output", "training.gradientSteps")),
        "training.proximalMu": "0",
        "selection": {"type": "Custom", "custom": custom, "minLearners": len(site_names(spec))},
        "evaluation.allLearners": True,
        "evaluation.localBaseline": False,
    }
    if spec.table is not None and spec.table.is_private:
        overrides["table.statistics"] = type(spec.table).model_fields["statistics"].default
    return overrides


def pooling_problem(spec: FederationSpec, learner_class: type) -> str:
    """Say why this class would not train on the examples of all clients, if the spec is that baseline."""
    for each in learner_class.__mro__ if pooling_client(spec) else ():
        has_own_train = "train" in vars(each) and not each.__module__.startswith("metisfl_learner.")
        if has_own_train and "super" not in inspect.unwrap(vars(each)["train"]).__code__.co_names:
            return f"only an adapter's own loop can train on all data, and {each.__name__}.train does not call super()"
    return ""


def is_baseline(spec: FederationSpec) -> bool:
    return spec.selection.custom is not None and spec.selection.custom.entrypoint.startswith(f"{__name__}:")
