"""With shared noise, a learner sends its share once, and only on terms with which a sum has the whole noise."""

from dataclasses import replace
from functools import partial
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from sklearn.linear_model import SGDRegressor

from metisfl.differential_privacy.accountant import ORDERS
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.shared_noise import SharedStep
from metisfl.sites.budget_file import total
from metisfl.sites.messages import Message
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.settings import SiteSettings
from metisfl.spec.privacy import DifferentialPrivacySpec
from metisfl.wire.layout import Layout
from metisfl_cli.ledger_text import ledger_lines
from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.exits import FatalError
from metisfl_learner.learner import TrainingResult
from metisfl_learner.privacy.budgets import Budgets, ChargedSteps, SiteBudget
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.privacy.safeguards import Safeguards
from metisfl_learner.session.task_tracker import Continue, Start, TaskTracker
from metisfl_learner.updates.share import NoisyGradients
from metisfl_learner.user_code.checks import LearnerError
from metisfl_learner.user_code.loading import EntrypointError
from metisfl_site.offers.settings import Dataset
from metisfl_site.offers.text.leaving import in_plain_words
from tests.support.masking_sessions import identities
from tests.support.shared_noise import PERSONS, ROWS, check_share, shared_terms, trained
from tests.unit.learner.privacy.identity_stories import LOG, NOISE, Controller, Story, with_earlier, with_layout
from tests.unit.learner.privacy.masking_sites import ARRAYS, Site

STEP = SharedStep(1, 2, 2, 0.1)
SIZE, ONES = ROWS.shape[1], np.ones(len(ROWS))


class Linear(NumpyLearner):
    def __init__(self, context):
        super().__init__(context, {"w": np.zeros(SIZE, np.float16)}, (ROWS, ONES), (ROWS[:0], ONES[:0]))

    def gradient(self, weights, inputs, targets):
        return {"w": inputs.mean(axis=0)}

    def measure(self, weights, inputs, targets):
        return {}


def in_torch(context, model=None, **options):
    model, rows = model or torch.nn.Linear(SIZE, 1, bias=False), torch.tensor(ROWS, dtype=torch.float32)
    return TorchLearner(context, model, (rows, torch.tensor(ONES)), None, lambda y, _: y.mean(), **options)


def in_sklearn(context, **options):
    estimator = SGDRegressor(**{"penalty": None, "fit_intercept": False} | options)
    return SklearnLearner(context, estimator, (ROWS, -ONES), (ROWS[:0], ONES[:0]))


@pytest.mark.parametrize("persons", [None, PERSONS])
@pytest.mark.parametrize("create", [Linear, in_torch, in_sklearn])
def test_a_share_is_the_clipped_sum_with_its_noise(create, persons, tmp_path):
    check_share(create, ROWS, tmp_path, persons)


def test_the_penalty_of_an_estimator_shrinks_its_coefficients_as_without_sharing(tmp_path):
    prepared, _ = trained(in_sklearn, tmp_path / "first", STEP)
    start = prepared.untrained | {"coef_": np.ones(SIZE)}
    step = SharedStep(1e-9, 1e-12, 2, 0.1)  # The sample is empty.
    _, result = trained(lambda context: in_sklearn(context, penalty="l2", alpha=3), tmp_path, step, start, epsilon=1e30)
    change = prepared.layout.views(result.content.buffers[0])["coef_"]
    assert 1 + change == pytest.approx(1 / (1 + 0.1 * 3), abs=1e-3)


def test_a_tied_tensor_has_one_noise_and_an_unused_optimizer_is_reported(tmp_path, notes):
    model = torch.nn.Sequential(torch.nn.Linear(SIZE, 4), torch.nn.Linear(4, 4), torch.nn.Linear(4, 4))
    model[2].weight = model[1].weight
    create = lambda context: in_torch(context, model, optimizer=torch.optim.Adam)  # noqa: E731
    _, result = trained(create, tmp_path, STEP)
    assert np.array_equal(result.share.integers["1.weight"], result.share.integers["2.weight"])
    assert "without the learner's optimizer" in notes.text


def test_an_optimizer_that_leaves_out_parameters_is_reported(tmp_path, notes):
    model = torch.nn.Linear(SIZE, 1)
    for number, chosen in enumerate([[model.weight, model.bias], [model.bias]]):
        sgd = lambda _, rate, chosen=chosen: torch.optim.SGD(chosen, rate)  # noqa: E731
        trained(partial(in_torch, model=model, optimizer=sgd), tmp_path / str(number), STEP)
        assert ("on all trainable tensors" in notes.text) == bool(number)


class InParts(Linear):
    """Clips some rows and columns of the gradients at a time."""

    def __init__(self, context, parts):
        super().__init__(context)
        self.parts = parts

    def train(self, weights, task):
        (batch,) = task.batches(len(ROWS))
        sums, padded = np.zeros(SIZE), np.vstack([ROWS[batch], np.zeros((3, SIZE))])
        for rows, columns in self.parts:
            sums[columns] += task.privacy.clipped_sum(padded[rows, columns])
        if task.privacy.is_shared:
            task.privacy.submit({"w": sums})
        else:
            task.privacy.noise(SIZE)
        return TrainingResult(weights, len(ROWS))


@pytest.mark.parametrize("colluders", [0, 1])
def test_a_loop_may_clip_a_batch_in_parts_but_not_each_tensor_alone(colluders, tmp_path):
    halves = [np.s_[:5], np.s_[5:]]
    whole = {"colluders": colluders, "batch_size": len(ROWS)}
    trained(partial(InParts, parts=[(each, np.s_[:]) for each in halves]), tmp_path / "rows", STEP, **whole)
    with pytest.raises(LearnerError, match="all tensors in one row"):
        trained(partial(InParts, parts=[(np.s_[:], each) for each in halves]), tmp_path, STEP, **whole)


class Submitting(Linear):
    """All examples have the same gradient, whose norm is `factor` clipping norms."""

    def __init__(self, context, factor):
        super().__init__(context)
        self.factor = factor

    def train(self, weights, task):
        (batch,) = task.batches(len(ROWS))
        task.privacy.submit({"w": np.full(SIZE, self.factor * len(batch) / np.sqrt(SIZE))})
        return TrainingResult(weights, len(ROWS))


def test_a_sum_that_is_larger_than_clipped_gradients_can_be_is_not_sent(tmp_path):
    trained(partial(Submitting, factor=1), tmp_path / "clipped", STEP)
    with pytest.raises(LearnerError, match="in multiples of clip_norm"):
        trained(partial(Submitting, factor=1.1), tmp_path, STEP)


def test_a_penalty_that_could_overflow_the_sum_is_not_masked(tmp_path):
    prepared, _ = trained(in_sklearn, tmp_path / "first", STEP)
    start = prepared.untrained | {"coef_": np.eye(1, SIZE)[0] * 100}
    _, result = trained(partial(in_sklearn, penalty="l2", alpha=1), tmp_path, STEP, start, clip_norm=1e-6)
    with pytest.raises(SecureAggregationError, match="may not fit into 32 bits"):
        result.share.claim(len(ROWS), 3, 2)


class OwnStep(Linear):
    def train(self, weights, task):
        return replace(super().train(weights, task), weights={"w": weights["w"] + np.float16(1)})


class OwnNoise(Linear):
    def train(self, weights, task):
        return [task.privacy.noisy_mean(ROWS[batch]) for batch in task.batches(len(ROWS))]


@pytest.mark.parametrize(
    ("create", "message"),
    [
        (OwnStep, "weights unchanged"),
        (OwnNoise, "adds no noise"),
        (lambda context: in_torch(context, torch.nn.Linear(SIZE, 1), send=["weight"]), "personal layers"),
        (lambda context: in_sklearn(context, penalty="l1"), "neither L1"),
    ],
)
def test_what_one_shared_step_cannot_train_is_refused(create, message, tmp_path):
    with pytest.raises((LearnerError, EntrypointError), match=message):
        trained(create, tmp_path, STEP)


def test_a_learner_adds_the_variance_that_the_controllers_step_lacks(tmp_path):
    step = SharedStep(1e-15, 0.01, 2, 0.1)
    _, result = trained(Linear, tmp_path, step, noise_multiplier=3)
    others = 4**2 * (step.shares - 1)
    assert np.sqrt(result.share.integers["w"].var() + others) / step.levels == pytest.approx(3, rel=0.08)


@pytest.mark.parametrize(("min_contributors", "colluders"), [(0, 1), (3, 2), (54, 11)])
def test_terms_without_sufficient_masks_are_refused(min_contributors, colluders):
    with pytest.raises(FatalError, match="without masks that allow it"):
        shared_terms(min_contributors, colluders=colluders)


@pytest.mark.parametrize(("before", "now"), [(0, 1), (2, 1)])
def test_later_terms_cannot_rely_more_on_others(before, now, tmp_path):
    Safeguards(state_dir=tmp_path).accept(shared_terms(5, colluders=before), LOG)
    with pytest.raises(FatalError, match="sharedNoise"):
        Safeguards(state_dir=tmp_path).accept(shared_terms(5, colluders=now), LOG)


@pytest.mark.parametrize(
    ("allowed", "colluders", "keys", "problem"),
    [
        (None, 1, 7, "does not allow"),
        ({}, 1, 0, "--identity"),
        ({"minColluders": 2}, 1, 7, "must have 2 or more"),
        ({"minColluders": 3}, 3, 7, "withstand at most 2"),
        ({"minColluders": 2}, 2, 7, None),
        ({}, 0, 0, None),
    ],
)
def test_a_site_with_a_budget_decides_whether_it_shares(allowed, colluders, keys, problem, tmp_path):
    policy = PolicySpec.model_validate({"differentialPrivacy": {"maxEpsilon": "3", "sharedNoise": allowed}})
    gate = Gate(SiteSettings(policy), None, Budgets(tmp_path), Safeguards(identities(keys)[0] if keys else None))
    terms = shared_terms(5, colluders=colluders, epsilon=1)
    if problem is None:
        gate.accept(terms, LOG)
        assert gate.budget.colluders == colluders
    else:
        with pytest.raises(PolicyError, match=problem):
            gate.accept(terms, LOG)


def test_a_sites_record_covers_a_row_that_two_of_its_learners_have_in_one_sum(tmp_path):
    record, step = Record(tmp_path, "tumours"), SharedStep(1, 20, 6, 0.1)
    terms, steps = shared_terms(7, epsilon=3, noise_multiplier=20), ChargedSteps(1, 1, 1, 1, shared=step)
    variance = 4**2 * (step.shares - 2)
    for name in "ab":
        budgets = Budgets(tmp_path / name, SiteBudget(SiteRecord(record, name), 100, 1e-5))
        variance += step.deviation(budgets.charge(terms, steps, (), Mock()).noise_multiplier) ** 2
    gaussian = ORDERS * (2 * step.levels) ** 2 / (2 * variance)
    assert total(record.budget.read()) == pytest.approx(gaussian)


def test_the_ledger_and_the_stewards_page_say_that_epsilon_rests_on_the_masks():
    charge = {"time": "", "kind": "charge", "steps": 1, "noiseMultiplier": 2, "samplingRate": 1, "epsilon": 1}
    for shared in (None, {}):
        entry = charge if shared is None else charge | {"shares": 6}
        noise = DifferentialPrivacySpec.model_validate({"epsilon": "1", "sharedNoise": shared})
        terms = Mock(scheme=Scheme.MASKS, min_contributors=7, analyses=None, table=None, differential_privacy=noise)
        terms.parameters = {}
        assert ("if the masks hold" in " ".join(ledger_lines([entry]))) == (shared is not None)
        assert ("only a share" in " ".join(in_plain_words(terms, Dataset(), [Message.UPDATE]))) == (shared is not None)


def share(step=STEP):
    return NoisyGradients(step, {name: np.zeros(each.shape, np.int32) for name, each in ARRAYS.items()})


SHARING = Story(masking={"min_contributors": 3}, joined={"differential_privacy": NOISE | {"colluders": 1}})


def controller(shares, stories=(SHARING,) * 4, keys=None):
    found = Controller(stories, keys)
    for site, story, own, each in zip(found.sites, stories, keys or identities(4), shares, strict=True):
        safeguards = Safeguards(own)
        safeguards.accept(story.terms, LOG)
        site.masker = safeguards.protection(story.terms, 1, LOG, Mock(), None)
        site.result = replace(site.result, share=each)
    found.members = [site.masker.begin(site.result.task_id).masking.keys for site in found.sites]
    return found


@pytest.mark.parametrize(
    "change", [{}, {"noise_multiplier": 1e-3}, {"shares": 1}, {"sampling_rate": 0.5}, {"learning_rate": 1}]
)
async def test_a_sum_opens_only_if_all_have_taken_the_same_step(change):
    found = await controller([share(replace(STEP, **change)), share(), share(), share()]).collect()
    assert found.answering(range(4)) == (set() if change else {0, 1, 2, 3})


async def test_a_sum_stays_closed_if_the_others_have_used_one_noise_for_two_tensors():
    layout = Layout.of({"a": np.zeros(170, np.float32), "b": np.zeros(170, np.float32)})
    own, other = np.zeros(170, np.int32), np.zeros(170, np.int32)
    for seconds, expected in [([own] * 4, {0, 1, 2, 3}), ([other, own, own, own], set())]:
        found = controller([NoisyGradients(STEP, {"a": own, "b": each}) for each in seconds])
        for site in found.sites:
            with_layout(site, layout)
        assert (await found.collect()).answering(range(4)) == expected


async def test_a_site_that_was_told_other_terms_or_has_an_earlier_release_is_in_no_sum():
    stories = [replace(SHARING, joined={}), *[SHARING] * 3]
    assert not (await controller([None, share(), share(), share()], stories).collect()).answering(range(4))
    found = controller([None, share(), share(), share()], stories, with_earlier(4, 0))
    assert not found.share()


@pytest.mark.parametrize(
    ("own", "roster", "problem"),
    [
        (None, {}, "lacks its share"),
        (replace(share(), is_masked=True), {}, "second sum"),
        (share(replace(STEP, shares=3)), {}, "only 2 contributors"),
        (share(replace(STEP, noise_multiplier=1e-9)), {}, "32 bits"),
        (share(), {"shifts": [0, 1]}, "a second time"),
    ],
)
async def test_a_share_is_not_masked_if_its_sum_could_have_too_little_noise(own, roster, problem):
    with pytest.raises(SecureAggregationError, match=problem):
        await controller([own, share(), share(), share()], [replace(SHARING, roster=roster)] * 4).collect()


@pytest.mark.parametrize(
    ("state", "step", "is_used"),
    [
        ("running", STEP, True),
        ("held", STEP, True),
        ("masked", STEP, False),
        ("running", replace(STEP, noise_multiplier=3), False),
        ("held", replace(STEP, noise_multiplier=3), False),
    ],
)
def test_a_new_sum_uses_an_earlier_training_only_if_it_has_the_same_step_and_was_never_masked(state, step, is_used):
    tracker, first = TaskTracker(), pb.Task(task_id="t-0", kind=pb.TASK_KIND_TRAIN, privacy={"shared": STEP.message()})
    tracker.receive(first)
    if state != "running":
        tracker.trained(replace(Site.of(0).result, share=replace(share(), is_masked=state == "masked")))
    second = pb.Task(task_id="new", kind=pb.TASK_KIND_TRAIN, continues="t-0", privacy={"shared": step.message()})
    kinds = set(map(type, tracker.receive(second)))
    assert (Continue in kinds, Start in kinds) == (is_used, not is_used)
