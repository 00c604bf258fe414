"""Metrics of scans with different sizes and absent classes, against sets of voxels."""

import re
import weakref

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn.functional import one_hot
from torch.utils.data import DataLoader

from metisfl.metrics.pooled import total_of, values_of
from metisfl.sites.policy import PolicySpec
from metisfl_learner.adapters.logits import add_outputs
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.privacy.rules import PolicyRules
from metisfl_learner.script.ranks import site_evaluation
from metisfl_learner.user_code import checks

RANDOM = torch.Generator().manual_seed(0)
SCORES = [torch.randn(4, size, 5, 3, generator=RANDOM) for size in (4, 6, 5, 4)]
# Class 3 is in no case, and the last case has only background.
MAPS = [torch.randint(top, each.shape[1:], generator=RANDOM) for top, each in zip((3, 2, 3, 1), SCORES, strict=True)]
ONE_HOT = [one_hot(labels, 4).movedim(-1, 0).float() for labels in MAPS]
MASKS = [(labels > 0)[None].float() for labels in MAPS]


def dice_of(true, found):
    """Each argument has, for each case, a mask for each class."""
    by_class = {}
    for case in zip(true, found, strict=True):
        for label, masks in enumerate(zip(*case, strict=True)):
            a, b = (set(np.flatnonzero(mask.numpy())) for mask in masks)
            if a:
                by_class.setdefault(label, []).append(2 * len(a & b) / (len(a) + len(b)))
    return pytest.approx(np.mean([np.mean(scores) for scores in by_class.values()]))


WINNERS = [one_hot(scores.argmax(0), 4).movedim(-1, 0)[1:] for scores in SCORES]
OF_CLASSES = dice_of([masks[1:] for masks in ONE_HOT], WINNERS)


def any_loss(outputs, targets):
    return outputs.mean()


@pytest.fixture
def evaluate(make_context):
    def evaluation(scores, targets, loss=any_loss, learner=TorchLearner, **options):
        cases = list(zip(scores, targets, strict=True))
        return learner(make_context(), nn.Identity(), cases, cases, loss, **options).evaluate({})

    return evaluation


@pytest.mark.parametrize("targets", [MAPS, [labels[None].float() for labels in MAPS], ONE_HOT])
def test_the_dice_of_two_sites_is_that_of_all_their_cases(evaluate, targets):
    sites = [evaluate(SCORES[part], targets[part], pooled_metrics=["dice"]) for part in (slice(1), slice(1, 4))]
    assert [site.examples for site in sites] == [1, 3]
    assert values_of({"dice": total_of("dice", [site.sums["dice"] for site in sites])}) == {"dice": OF_CLASSES}


@pytest.mark.parametrize("channels", [1, 2])
@pytest.mark.parametrize("activation", [torch.clone, torch.sigmoid])
def test_overlapping_channels_are_decided_one_by_one(evaluate, channels, activation):
    masks = [torch.stack([labels > 0, labels > 1])[:channels] for labels in MAPS]
    sums = evaluate([activation(each[:channels]) for each in SCORES], masks, pooled_metrics=["dice"]).sums
    assert values_of(sums)["dice"] == dice_of(masks, [each[:channels] > 0 for each in SCORES])


@pytest.mark.parametrize(("minimum", "sent"), [(2, ["dice"]), (3, [])])
def test_a_policy_counts_the_cases_of_the_rarest_class(evaluate, minimum, sent):
    message = checks.evaluation(evaluate(SCORES, MAPS, pooled_metrics=["dice"]), "task", 0)
    PolicyRules(PolicySpec.model_validate({"minExamples": minimum})).drop_metrics(message, lambda *_: None)
    assert [sums.name for sums in message.sums] == sent


def test_masks_with_the_value_255_are_refused_with_advice():
    with pytest.raises(ValueError, match="Divide masks of 0 and 255"):
        PooledMetrics(["dice"]).add_segmentation(MASKS[0] * 255, MASKS[0], classes=2)


def test_small_logits_are_not_taken_for_probabilities(evaluate):
    logits = [mask / 4 for mask in MASKS]
    sums = evaluate(logits, MASKS, lambda out, y: (out.sigmoid() * y).mean(), pooled_metrics=["dice"]).sums
    assert values_of(sums) == {"dice": 1}


def test_voxels_that_the_loss_ignores_do_not_count(evaluate):
    maps = [labels.index_fill(0, torch.tensor(0), 255) for labels in MAPS]
    sums = evaluate(SCORES, maps, nn.CrossEntropyLoss(ignore_index=255), pooled_metrics=["dice"]).sums
    assert values_of(sums)["dice"] == dice_of([each[1:, 1:] for each in ONE_HOT], [each[:, 1:] for each in WINNERS])


@pytest.mark.parametrize("axis", [1, -1])
def test_other_frameworks_have_their_own_axis_of_classes(axis):
    pooled = PooledMetrics(["dice", "f1"])
    for scores, labels in zip(SCORES, MAPS, strict=True):
        add_outputs(pooled, scores[None].movedim(1, axis).numpy(), labels[None].numpy(), axis)
    assert values_of(pooled.sums)["dice"] == OF_CLASSES


def test_the_outputs_of_earlier_cases_are_freed(make_context):
    model, outputs, alive = nn.Tanh(), [], []

    def count_alive(module, inputs, output):
        alive.append(sum(each() is not None for each in outputs))
        outputs.append(weakref.ref(output))

    model.register_forward_hook(count_alive)
    loader = DataLoader(list(zip(SCORES, MAPS, strict=True)) * 3)
    evaluation = TorchLearner(make_context(), model, loader, loader, pooled_metrics=["dice"]).evaluate({})
    assert (max(alive), evaluation.sums["dice"].shape) == (1, (2, 3))


def own_dice(outputs, targets):
    found, true = (outputs.sigmoid() >= 0.5).flatten(1), (targets == 1).flatten(1)
    scores = 2 * (found & true).sum(1) / (found.sum(1) + true.sum(1))
    return scores.where(true.any(1), torch.nan).mean()


class Measuring(TorchLearner):
    def measure(self, outputs, targets):
        return {"dice": own_dice(outputs, targets), "dice_loss": 1 - own_dice(outputs, targets)}


@pytest.mark.parametrize("depth", [None, 4], ids=["different sizes", "one batch"])
@pytest.mark.parametrize("options", [{"metrics": {"dice": own_dice}}, {"learner": Measuring}], ids=["all", "measure"])
@pytest.mark.parametrize("cases", [3, 4], ids=["all defined", "an empty mask"])
def test_an_own_metric_counts_neither_padding_nor_undefined_cases(evaluate, options, depth, cases):
    logits, masks = ([each[:1, :depth] for each in tensors[:cases]] for tensors in (SCORES, MASKS))
    evaluation = evaluate(logits, masks, **options)
    assert float(evaluation.metrics["dice"]) == dice_of(masks, [each > 0 for each in logits])
    assert evaluation.metric_examples == ({"dice": 3} if cases == 4 else {})


def test_padding_does_not_count_if_batches_end_with_the_names_of_their_files(make_context):
    class Named(TorchLearner):
        def outputs_and_targets(self, batch):
            return batch[:2]

    cases = [(mask * 2 - 1, mask, "scan.nii") for mask in MASKS[:3]]
    learner = Named(make_context(), nn.Identity(), cases, cases, any_loss, metrics={"dice": own_dice})
    assert learner.evaluate({}).metrics["dice"] == 1


def test_an_undefined_loss_is_not_hidden(evaluate):
    assert np.isnan(evaluate([each[:1] for each in SCORES], MASKS, learner=Measuring).metrics["dice_loss"])


def test_a_rank_with_an_undefined_metric_leaves_that_of_the_others():
    empty = {"metric_examples": {}, "metric_tokens": {}, "sums": {}}
    ranks = [{"examples": 2, "metrics": {"dice": dice}, **empty} for dice in (np.nan, 0.5)]
    site = site_evaluation(ranks, 4, pytest.fail)
    assert (site["metrics"], site["metric_examples"]) == ({"dice": 0.5}, {"dice": 2})


@pytest.mark.parametrize("micro_batch_size", [None, 1])
def test_a_detectors_metrics_are_those_of_its_images(make_context, micro_batch_size):
    def single(outputs, targets):
        return np.mean([len(target["boxes"]) == 1 for target in targets])

    class Detector(TorchLearner):
        def outputs_and_targets(self, batch):
            return torch.stack(batch[0]), batch[1]

        def measure(self, outputs, targets):
            return {"mean": single(outputs, targets)}

    images = [(torch.zeros(3, 4, 4), {"boxes": torch.zeros(boxes, 4)}) for boxes in (1, 1, 12, 19, 7)]
    loader = DataLoader(images, 2, collate_fn=lambda batch: tuple(zip(*batch, strict=True)))
    options = {"metrics": {"all": single}, "micro_batch_size": micro_batch_size}
    evaluation = Detector(make_context(), nn.Identity(), loader, loader, **options).evaluate({})
    assert (evaluation.examples, evaluation.metrics) == (5, {"mean": 0.4, "all": 0.4})


def test_the_advice_for_unknown_keys_works(make_context):
    cases = [{"img": SCORES[0], "seg": MAPS[0]}] * 2
    with pytest.raises(TypeError, match="Name it 'label', or add a method") as refusal:
        TorchLearner(make_context(), nn.Identity(), cases, cases).evaluate({})
    methods = {}
    exec(re.search(r"def .*", str(refusal.value))[0], methods)
    learner = type("Advised", (TorchLearner,), methods)(make_context(), nn.Identity(), cases, cases)
    expected = nn.functional.cross_entropy(SCORES[0][None], MAPS[0][None])
    assert learner.evaluate({}).metrics["loss"] == pytest.approx(expected.item())
    with pytest.raises(TypeError, match="name the key of their targets 'label'"):
        TorchLearner(make_context(), nn.Conv3d(4, 4, 1), [cases]).check_one_batch()
