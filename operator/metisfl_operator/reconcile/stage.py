"""The steps of a pass that decide which pods a federation should have, before any queue is asked."""

from dataclasses import replace

from metisfl.federation.controller_requests import is_controller_requested
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile import start_deadline
from metisfl_operator.reconcile.earlier_model import earlier_model_problem
from metisfl_operator.reconcile.lifecycle import Lifecycle, lifecycle
from metisfl_operator.reconcile.model_key import model_key_problem
from metisfl_operator.reconcile.situation import Situation


def decide_stage(situation: Situation) -> Situation:
    """Take the stage from `lifecycle`, adjusted for a missed start deadline and for a request for the controller."""
    if situation.loss is not None:
        return situation
    stage = lifecycle(situation.federation, situation.document, situation.previous, situation.now)
    if start_deadline.has_passed(situation.previous) and stage is not Lifecycle.SUSPENDED:
        stage = Lifecycle.NOT_STARTED
    elif stage is Lifecycle.EXPIRED and is_controller_requested(situation.manifest, situation.now):
        stage = Lifecycle.FINISHED
    return replace(situation, stage=stage)


def check_prerequisites(kube: Kube, situation: Situation) -> Situation:
    """Hold back the pods while the initial model is unavailable or the model key is missing. Raises KubeError."""
    if not situation.stage.learners_run:
        return situation
    problems = list(situation.refused)
    blocks_pods = situation.rollout.blocks_pods
    if model_problem := earlier_model_problem(kube, situation):
        problems.append(model_problem)
        blocks_pods = True
    if key_problem := model_key_problem(kube, situation.owner, situation.federation):
        problems.append(key_problem)
        # Learners that run have read their key, and are left alone.
        blocks_pods = blocks_pods or not situation.observed.pods
    return replace(situation, rollout=replace(situation.rollout, blocks_pods=blocks_pods), refused=problems)
