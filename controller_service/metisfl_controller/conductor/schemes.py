"""Chooses the classes that run a round, depending on how updates are protected: by masks, encryption or noise."""

from collections.abc import Callable

from metisfl.schemes import Scheme
from metisfl.spec import FederationSpec
from metisfl.spec.noise import Noise
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.summation.base import Summation
from metisfl_controller.conductor.summation.ckks import CkksSummation
from metisfl_controller.conductor.summation.masked import MaskedSummation
from metisfl_controller.conductor.summation.noisy import NoisySummation
from metisfl_controller.conductor.summation.restarted import RestartedSummation
from metisfl_controller.conductor.summation.swarm import SwarmSummation
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.rounds.training.masked.training import MaskedTraining
from metisfl_controller.rounds.training.swarm.training import SwarmTraining
from metisfl_controller.rounds.training.synchronous.restarted import RestartedTraining
from metisfl_controller.rounds.training.synchronous.sampled import SampledTraining
from metisfl_controller.rounds.training.synchronous.training import RoundTraining


def training_and_summation(
    spec: FederationSpec, connections: Connections, background: Background, privacy: PrivacyAccount
) -> tuple[type[RoundTraining], Callable[[Versions], Summation]]:
    """Return the training class that decides a round's steps, and a factory of the summation that executes them.

    If the spec's kind of noise has an entry in the table, that takes precedence over the entry of its scheme.
    """
    steps = privacy.shared
    table: dict[Scheme | Noise, tuple[type[RoundTraining], Callable[[Versions], Summation]]] = {
        Scheme.CLEAR: (RoundTraining, lambda _: Summation()),
        Scheme.MASKS: (
            MaskedTraining,
            lambda versions: MaskedSummation(spec, versions, connections, background, steps),
        ),
        Scheme.SWARM: (SwarmTraining, lambda versions: SwarmSummation(versions, connections)),
        Scheme.CKKS: (RoundTraining, lambda _: CkksSummation()),
        Noise.CONTROLLER: (SampledTraining, lambda _: NoisySummation(privacy)),
    }
    if steps is not None:  # Only simulations share the noise without masks.
        table[Scheme.CLEAR] = RestartedTraining, lambda versions: RestartedSummation(versions, steps)
    return table.get(spec.noise) or table[spec.scheme]
