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

type SummationFactory = Callable[[Versions, Connections], Summation]


def training_and_summation(
    spec: FederationSpec, background: Background, privacy: PrivacyAccount
) -> tuple[type[RoundTraining], SummationFactory]:
    """Return the training class that decides a round's steps, and a factory of the summation that executes them.

    If the spec's kind of noise has an entry in the table, that takes precedence over the entry of its scheme.
    """
    steps = privacy.shared
    table: dict[Scheme | Noise, tuple[type[RoundTraining], SummationFactory]] = {
        Scheme.CLEAR: (RoundTraining, lambda *_: Summation()),
        Scheme.MASKS: (
            MaskedTraining,
            lambda versions, connections: MaskedSummation(spec, versions, connections, background, steps),
        ),
        Scheme.SWARM: (SwarmTraining, SwarmSummation),
        Scheme.CKKS: (RoundTraining, lambda *_: CkksSummation()),
        Noise.CONTROLLER: (SampledTraining, lambda *_: NoisySummation(privacy)),
    }
    if steps is not None:  # Only simulations share the noise without masks.
        table[Scheme.CLEAR] = RestartedTraining, lambda versions, _: RestartedSummation(versions, steps)
    return table.get(spec.noise) or table[spec.scheme]
