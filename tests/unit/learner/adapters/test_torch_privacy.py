"""TorchLearner with differential privacy."""

from dataclasses import replace

import ml_dtypes
import numpy as np
import pytest
import torch
from scipy import stats
from torch import nn
from torch.utils.data import DataLoader, TensorDataset, WeightedRandomSampler

from metisfl.differential_privacy.budget import Budget
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.privacy.clipping import add_clipped
from metisfl_learner.private_training import PrivateTraining
from tests.support.persons import check_persons
from tests.support.private_training import check_clipping, check_noise, step
from tests.support.torch_samples import INPUTS, LABELS, network, task
from tests.unit.learner.adapters.torch_losses import COMPARING, MEANS, TARGETS, CoxInside


@pytest.fixture
def private(make_context):
    def make(model, train=(INPUTS, LABELS), **options):
        learner = TorchLearner(replace(make_context(), private_training=True), model, train, None, **options)
        learner.check_one_batch()
        return learner

    return make


class Centred(nn.Module):
    """Mixes the examples of a batch, always or only in training."""

    def __init__(self, always):
        super().__init__()
        self.always = always

    def forward(self, x):
        return x - 0.5 * x.mean(dim=0) if self.always or self.training else x


def layers(*middle):
    torch.manual_seed(5)
    return nn.Sequential(nn.Linear(4, 6), *middle, nn.Linear(6, 3))


def mixed_up(examples):
    x, y = torch.utils.data.default_collate(examples)
    return x + x.flip(0), y


def by_hand(model, x, y, loss, clip):
    total = 0.0
    for row, label in zip(x, y, strict=True):
        gradients = torch.autograd.grad(loss(model(row[None]), label[None]), list(model.parameters()))
        flat = np.concatenate([gradient.double().numpy().ravel() for gradient in gradients])
        total += flat * min(1, clip / np.linalg.norm(flat))
    return total


WEIGHTED = nn.CrossEntropyLoss(weight=torch.tensor([100.0, 1, 1]))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("model", "options", "batched"),
    [
        (network, {}, True),
        (network, {"loss": WEIGHTED, "micro_batch_size": 4}, True),
        (lambda: layers(nn.ReLU(inplace=True), nn.LayerNorm(6)), {}, True),
        (lambda: layers(Centred(always=True)), {}, False),
        (lambda: layers(Centred(always=False)), {}, False),
    ],
)
def test_the_sum_is_that_of_single_examples_so_each_moves_it_by_at_most_the_norm(private, model, options, batched):
    learner = private(model(), **options)
    whole = step(learner, clip=0.7)
    assert learner._private_gradients.is_batched == batched
    assert whole == pytest.approx(
        by_hand(model(), INPUTS, LABELS, options.get("loss", nn.CrossEntropyLoss()), 0.7), abs=1e-4
    )
    extreme = torch.cat([INPUTS, torch.full((1, 4), 1e4)]), torch.cat([LABELS, torch.tensor([0])])
    assert np.linalg.norm(step(private(model(), extreme, **options), clip=0.7) - whole) <= 0.7001


def test_a_collate_function_cannot_mix_examples(private):
    loader = DataLoader(TensorDataset(INPUTS, LABELS), batch_size=5, shuffle=True, collate_fn=mixed_up)
    expected = by_hand(network(), 2 * INPUTS, LABELS, nn.CrossEntropyLoss(), 1)
    assert step(private(network(), loader)) == pytest.approx(expected, abs=1e-4)


def test_an_example_whose_gradient_is_not_finite_counts_as_zero(private):
    broken = torch.cat([INPUTS, torch.full((1, 4), torch.nan)]), torch.cat([LABELS, torch.tensor([0])])
    assert step(private(network(), broken)) == pytest.approx(step(private(network())), abs=1e-4)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("dtype", "precision"), [(np.float32, 1e-5), (np.float64, 1e-9), (np.float16, 5e-3), (ml_dtypes.bfloat16, 2e-2)]
)
def test_clipping_and_noise_hold_for_all_magnitudes(private, dtype, precision):
    def linear(x):
        x = torch.from_numpy(x.astype(np.float64)).to(getattr(torch, np.dtype(dtype).name))
        model = nn.Linear(x.shape[1], 1, bias=False, dtype=x.dtype)
        nn.init.zeros_(model.weight)
        return private(model, (x, torch.zeros(len(x), 1)), loss=lambda out, y: out.mean())

    check_clipping(linear, dtype, precision)


@pytest.mark.extended
@pytest.mark.parametrize("form", ["tensors", "micro-batches", "rows of two shapes"])
def test_the_mean_gradient_of_each_person_is_clipped(private, form):
    class Mean(nn.Linear):
        def forward(self, x):
            return super().forward(x).mean(dim=1)

    def linear(x):
        x, model = torch.from_numpy(x)[:, None], Mean(x.shape[1], 1, bias=False)
        nn.init.zeros_(model.weight)
        data = (x, torch.zeros(len(x), 1))
        if form == "rows of two shapes":
            data = [(row.repeat(1 + index % 2, 1), torch.zeros(1)) for index, row in enumerate(x)]
        return private(model, data, loss=lambda out, y: out.mean(), micro_batch_size=None if form == "tensors" else 7)

    check_persons(linear)


def test_the_norm_of_millions_of_values_is_accurate():
    total = torch.zeros(1 << 23)
    add_clipped([total], [torch.full((1, 1 << 23), 0.7)], 1)
    assert np.linalg.norm(total.double()) == pytest.approx(1, abs=1e-5)


def test_the_helper_for_own_loops_clips_gradients_of_all_magnitudes():
    privacy = PrivateTraining(4, 0.5, 1, 1e-24, 0)
    gradients = np.array([[3e-200, 0], [0, 4e-25], [3e300, 4e300], [np.nan, 1], [np.inf, 1], [0, 0]])
    assert privacy.noisy_mean(gradients) * 2e24 == pytest.approx([0.6, 1.2])
    noise = PrivateTraining(4, 0.5, 1, 1e-24, 3).noisy_mean(np.zeros((0, 50, 80)))
    assert (noise.shape, noise.std() * 2e24) == ((50, 80), pytest.approx(3, rel=0.1))


class MeanOfVisits(nn.Linear):
    def forward(self, visits):
        return super().forward(visits.mean(dim=1))


def pad_visits(examples):
    visits, labels = zip(*examples, strict=True)
    return nn.utils.rnn.pad_sequence(visits, batch_first=True), torch.stack(labels)


def crops(examples):
    """Examples with more than two visits become several rows."""
    rows = [(part, label) for visits, label in examples for part in visits.split(2)]
    return pad_visits(rows)


@pytest.mark.parametrize("collate", [pad_visits, crops])
def test_an_example_does_not_change_how_others_are_collated(private, collate):
    def model():
        torch.manual_seed(0)
        return MeanOfVisits(4, 3)

    lengths = [2] * 15 + [3] * 7 + [60]
    data = [(row + torch.arange(n)[:, None] / n, label) for row, label, n in zip(INPUTS, LABELS, lengths, strict=True)]
    learner, reference, expected = private(model(), data, collate=collate), model(), 0
    for x, y in (collate([example]) for example in data):
        gradients = torch.autograd.grad(nn.functional.cross_entropy(reference(x), y), list(reference.parameters()))
        flat = np.concatenate([gradient.double().ravel() for gradient in gradients])
        expected += flat / max(1, np.linalg.norm(flat))
    assert learner._private_gradients.is_batched
    assert step(learner) == pytest.approx(expected, abs=1e-4)
    assert np.linalg.norm(step(learner) - step(private(model(), data[:-1], collate=collate))) <= 1.0001


@pytest.mark.parametrize("loss", COMPARING)
def test_a_loss_that_compares_examples_is_refused(private, loss):
    model = nn.Linear(4, 3)
    nn.init.zeros_(model.weight)
    with pytest.raises(ValueError, match="the loss compares the examples"):
        private(model, (INPUTS, TARGETS), loss=loss)


def test_such_a_loss_is_found_in_the_model_and_with_rare_events(private):
    with pytest.raises(ValueError, match="the loss compares the examples"):
        private(CoxInside(4, 1), {"x": INPUTS, "labels": TARGETS})
    targets = torch.stack([torch.arange(200.0), torch.arange(200) == 50], dim=1)
    with pytest.raises(ValueError, match="the loss compares the examples"):
        private(nn.Linear(4, 1), (torch.randn(200, 4), targets), loss=COMPARING[0])


@pytest.mark.parametrize("loss", MEANS)
def test_means_over_examples_are_not_refused(private, loss):
    assert step(private(network(), (INPUTS, TARGETS), loss=loss)).any()


def test_noise_has_its_deviation_and_is_new_also_with_fixed_seeds(private):
    check_noise(private(nn.Sequential(nn.Linear(4, 500), nn.Linear(500, 3))))


def test_personal_layers_get_noise_too(private):
    learner = private(nn.Sequential(nn.Linear(4, 500), nn.Linear(500, 3)), send=["1.weight", "1.bias"])
    before = learner.model[0].weight.detach().clone()
    step(learner, noise=23)
    assert float((learner.model[0].weight.detach() - before).std()) == pytest.approx(1, rel=0.15)


def test_kept_moments_are_made_only_of_clipped_gradients_with_noise(make_context, tmp_path, monkeypatch):
    """Each round has a new learner, whose trials before the first task compute gradients without noise."""
    drawn, draw = [], PrivateTraining.noise
    monkeypatch.setattr(PrivateTraining, "noise", lambda *arguments: drawn.append(draw(*arguments)) or drawn[-1])
    reference = network()
    adam = torch.optim.Adam(reference.parameters(), 0.1)
    for number in (1, 2, 3):
        context = replace(make_context(), private_training=True, state_dir=tmp_path)
        learner = TorchLearner(
            context, network(), (INPUTS, LABELS), None, optimizer=torch.optim.Adam, keep_optimizer=True
        )
        learner.check_one_batch()
        start = {name: value.numpy().copy() for name, value in reference.state_dict().items()}
        privacy = PrivateTraining(len(LABELS), 1, 1, 0.7, 2)
        trained = learner.train(start, task(round=number, steps=1, learning_rate=0.1, privacy=privacy)).weights

        total = by_hand(reference, INPUTS, LABELS, nn.CrossEntropyLoss(), 0.7) + drawn[-1]
        parts = torch.from_numpy(total / len(LABELS)).float().split([each.numel() for each in reference.parameters()])
        for parameter, part in zip(reference.parameters(), parts, strict=True):
            parameter.grad = part.view_as(parameter)
        adam.step()
        for name, value in reference.state_dict().items():
            assert trained[name] == pytest.approx(value.numpy(), abs=2e-3)


def test_batches_are_secret_poisson_samples_and_are_drawn_once():
    private_task = task(steps=2000, privacy=PrivateTraining(50, 0.1, 2000, 1, 1))
    sizes = [len(batch) for batch in private_task.batches(50)]
    assert (np.mean(sizes), np.var(sizes)) == (pytest.approx(5, abs=0.35), pytest.approx(4.5, abs=1))
    assert sizes[:50] != [len(batch) for batch in PrivateTraining(50, 0.1, 50, 1, 1).batches(50)]
    with pytest.raises(ValueError, match="only be drawn once"):
        next(private_task.batches(50))


@pytest.mark.parametrize(
    ("middle", "options", "reason"),
    [
        (nn.BatchNorm1d(6), {}, "BatchNorm mixes"),
        (nn.BatchNorm1d(6).requires_grad_(False), {}, "BatchNorm mixes"),
        (nn.BatchNorm1d(6, affine=False), {}, "BatchNorm mixes"),
        (nn.BatchNorm1d(6, track_running_stats=False).eval(), {}, "BatchNorm mixes"),
        (
            nn.Sequential(nn.Unflatten(1, (2, 3)), nn.InstanceNorm1d(2, track_running_stats=True), nn.Flatten()),
            {},
            "changes the buffer",
        ),
        (nn.ReLU(), {"mixed_precision": torch.float16}, "loss scale"),
        (
            nn.ReLU(),
            {"train": DataLoader(TensorDataset(INPUTS, LABELS), 4, sampler=WeightedRandomSampler([1] * 23, 23))},
            "sampler of its own",
        ),
    ],
)
def test_what_the_noise_would_not_cover_is_refused_before_the_first_task(private, middle, options, reason):
    with pytest.raises(ValueError, match=reason):
        private(layers(middle), **options)


def test_frozen_batch_norm_is_allowed(private):
    assert step(private(layers(nn.BatchNorm1d(6).eval()))).any()


def audited_epsilon(private, noise):
    """A lower bound on ε, with a confidence of 1 − 10⁻⁶, from guessing which planted examples were trained on (Steinke
    et al. 2023, arXiv 2305.08846). Each has a feature of its own, and a gradient above the norm."""
    planted = 600
    included = np.random.default_rng(0).random(planted) < 0.5
    examples = torch.eye(planted)[included] * 100, torch.ones(included.sum(), 1)
    model = nn.Linear(planted, 1, bias=False)
    order = np.argsort(step(private(model, examples, loss=lambda out, y: (out * y).mean()), noise=noise))
    right = int(included[order[-200:]].sum() + (~included[order[:200]]).sum())
    accuracy = stats.beta.ppf(1e-6, right, 400 - right + 1)
    return np.log(accuracy / (1 - accuracy))


def test_an_audit_stays_below_epsilon_and_exceeds_it_without_noise(private):
    assert audited_epsilon(private, Budget(3, 1e-5).noise_for(1, 1, 1, 1)) < 3 < audited_epsilon(private, 0)


@pytest.mark.parametrize(("middle", "batched"), [((), True), ((Centred(always=True),), False)])
def test_a_simulated_client_tries_opacus_only_in_its_first_instance(make_context, middle, batched):
    trials, passes, sums = {}, [], []
    for _ in range(2):
        model, calls = layers(*middle), []
        model.register_forward_pre_hook(lambda *_, calls=calls: calls.append(None))
        context = replace(make_context(), private_training=True, kept_trials=trials)
        learner = TorchLearner(context, model, (INPUTS, LABELS), None)
        sums.append(step(learner, clip=0.7))
        assert learner._private_gradients.is_batched == batched
        passes.append(len(calls))
    assert passes[1] < passes[0] - 4
    assert sums[1] == pytest.approx(sums[0], abs=1e-4)
