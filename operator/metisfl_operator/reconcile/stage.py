"""The step of a pass that decides which pods a federation should have, before any queue is asked."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime
from typing import NamedTuple

from metisfl.federation.controller_requests import is_controller_requested
from metisfl.spec import Federation
from metisfl.spec.status import FederationStatus
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile import start_deadline
from metisfl_operator.reconcile.earlier_model import earlier_model_problem
from metisfl_operator.reconcile.editions import Rollout, rollout
from metisfl_operator.reconcile.family import following_parent
from metisfl_operator.reconcile.lifecycle import Lifecycle, lifecycle
from metisfl_operator.reconcile.lost_state import state_loss
from metisfl_operator.reconcile.model_key import model_key_problem
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.problem import Judgement, Problem
from metisfl_operator.resources.metadata import Manifest, Owner


@dataclass(frozen=True)
class Subject:
    """The Federation that a pass reconciles, in three forms: as an owner of objects, as a raw manifest, and parsed."""

    owner: Owner
    manifest: Manifest
    federation: Federation


class Facts(NamedTuple):
    """What a pass knows about the run: what it has observed, and the last status."""

    observed: Observed
    previous: FederationStatus


@dataclass(frozen=True)
class Decision:
    stage: Lifecycle
    facts: Facts
    """The observations and last status, without the parts that no longer apply, such as the end of a run that
    continues.
    """
    rollout: Rollout
    obstacles: tuple[Problem, ...] = ()
    """What the learners need in order to start, and do not have."""
    loss: Judgement | None = None
    """The condition that reports a lost state."""


def decide_stage(kube: Kube, subject: Subject, facts: Facts, now: datetime, *, controller_is_busy: bool) -> Decision:
    """Decide the federation's stage, its edition, and what keeps its learners from starting. Raises KubeError.

    `controller_is_busy` says whether the controller has only just stopped responding.
    """
    owner = subject.owner
    federation = subject.federation
    loss = state_loss(kube, owner, federation, facts.observed, facts.previous)
    if loss is not None:
        observed = facts.observed.without_controller()
        next_rollout = rollout(kube, owner, federation, observed, facts.previous, now)
        return Decision(Lifecycle.STATE_LOST, Facts(observed, facts.previous), next_rollout, loss=loss)

    # Update the facts for the start deadline, for the edition, and for the end of a parent.
    observed, previous = _with_start_deadline(federation, facts, now, controller_is_busy=controller_is_busy)
    next_rollout = rollout(kube, owner, federation, observed, previous, now)
    observed, previous = next_rollout.current(observed, previous)
    observed, previous = following_parent(federation, observed, previous, next_rollout.edition.continue_before)
    current_facts = Facts(observed, previous)

    decision = Decision(_stage(subject, current_facts, now), current_facts, next_rollout)
    if decision.stage.learners_run:
        return _with_obstacles(kube, subject, decision, now)
    return decision


def _with_start_deadline(federation: Federation, facts: Facts, now: datetime, *, controller_is_busy: bool) -> Facts:
    """Return the facts with a failed status and without the controller's report if the start deadline has passed."""
    status = facts.previous
    # A controller that is only busy may have begun its first round while the operator was away.
    if not controller_is_busy:
        status = start_deadline.checked(federation, facts.observed.document, status, now)
    if start_deadline.has_passed(status):
        return Facts(facts.observed.without_controller(), status)
    return Facts(facts.observed, status)


def _stage(subject: Subject, facts: Facts, now: datetime) -> Lifecycle:
    """Return the stage from `lifecycle`, adjusted for a missed start deadline and for a request for the controller."""
    stage = lifecycle(subject.federation, facts.observed.document, facts.previous, now)
    if start_deadline.has_passed(facts.previous) and stage is not Lifecycle.SUSPENDED:
        return Lifecycle.NOT_STARTED
    if stage is Lifecycle.EXPIRED and is_controller_requested(subject.manifest, now):
        return Lifecycle.FINISHED
    return stage


def _with_obstacles(kube: Kube, subject: Subject, decision: Decision, now: datetime) -> Decision:
    """Add to the decision what keeps learners from starting: an unavailable initial model, or a missing model key."""
    obstacles = []
    is_held = decision.rollout.held
    if model_problem := earlier_model_problem(kube, subject.owner, subject.federation, *decision.facts, now):
        obstacles.append(model_problem)
        is_held = True
    if key_problem := model_key_problem(kube, subject.owner, subject.federation):
        obstacles.append(key_problem)
        # Learners that run have read their key, and are left alone.
        is_held = is_held or not decision.facts.observed.pods
    return replace(decision, rollout=replace(decision.rollout, held=is_held), obstacles=tuple(obstacles))
