"""Which courses of the loss count as a ruined model."""

import pytest

from metisfl_controller.conductor.monitoring.final_version.divergence import TrainingLoss, divergence
from metisfl_controller.rounds.values.evaluation import Mean


def history(*losses, name="loss"):
    return {version: {name: Mean(loss, 100)} for version, loss in enumerate(losses)}


@pytest.mark.parametrize(
    ("losses", "warns", "warns_with_sampling"),
    [
        pytest.param((2.3, 0.9, 1e11), True, True, id="explodes"),
        pytest.param((3.1, 5.0, 7.5), True, False, id="forgets its pretraining"),
        pytest.param((2.31, 0.2, 2.30), True, False, id="collapses to chance"),
        pytest.param((-2.0, -3.0, 50), True, True, id="a negative loss explodes"),
        pytest.param((-2.0, -3.0, -1.9), False, False, id="a negative loss varies"),
        pytest.param((2.3, 80, 0.4), False, False, id="recovers"),
        pytest.param((0.69, 0.3, 0.75), False, False, id="overfits"),
        pytest.param((2.3, 0.01, 0.2), False, False, id="varies near zero"),
        pytest.param((0.30, 0.29, 0.36), False, False, id="is fine-tuned with noise"),
        pytest.param((0, 0.5, 0.4), False, False, id="has no scale"),
    ],
)
def test_only_a_ruined_model_is_reported(losses, warns, warns_with_sampling):
    assert bool(divergence(history(*losses), 2, same_learners=True)) is warns
    assert bool(divergence(history(*losses), 2, same_learners=False)) is warns_with_sampling


def test_a_site_with_harder_examples_may_join():
    assert not divergence(history(1.0, 0.2) | {2: {"loss": Mean(3.0, 200)}}, 2, same_learners=True)


def test_only_a_loss_up_to_the_final_version_is_judged():
    metrics = history(2, 1, 90, name="val_loss")
    assert divergence(metrics, 2, same_learners=True) == "val_loss has risen from 1 at version 1 to 90 at version 2"
    assert not divergence(metrics, 1, same_learners=True)
    assert not divergence(history(2, 1, 90, name="accuracy"), 2, same_learners=True)


@pytest.mark.parametrize(
    ("losses", "training", "warns"),
    [
        pytest.param((2.305, 0.696, 2.303), (1.67, 7e33), True, id="guesses after its weights explode"),
        pytest.param((2.298, 3.85, 2.303), (87, 7.7e5), True, id="explodes before it learns"),
        pytest.param((0.69, 0.4, 0.69), (0.55, 0.69), True, id="collapses early"),
        pytest.param((0.69, 0.3, 0.75), (0.55, 0.01), False, id="overfits"),
        pytest.param((0.30, 0.29, 0.36), (0.01, 0.5), False, id="is fine-tuned on single batches"),
        pytest.param((2.3, 0.9, 0.3), (2.0, 1e9), False, id="a robust rule ignores a broken site"),
    ],
)
def test_the_training_loss_distinguishes_a_collapse_from_overfitting(losses, training, warns):
    assert bool(divergence(history(*losses), 2, same_learners=True, training=TrainingLoss(*training))) is warns


@pytest.mark.parametrize("name", ["val_loss", "val_loss_epoch"])
def test_the_only_loss_is_judged_under_the_names_that_lightning_gives_it(name):
    metrics = {version: {name: Mean(value, 100)} for version, value in enumerate((20, 12, 900))}
    assert divergence(metrics, 2, same_learners=True)


@pytest.mark.parametrize(("total", "warns"), [("total_loss", False), ("loss", True)])
def test_among_several_losses_only_the_one_named_loss_is_judged(total, warns):
    def of_autoencoder(*totals):
        return {at: {total: Mean(value, 100), "kl_loss": Mean(0.1 + 3 * at, 100)} for at, value in enumerate(totals)}

    assert not divergence(of_autoencoder(20, 12, 9), 2, same_learners=True)
    assert bool(divergence(of_autoencoder(20, 12, 900), 2, same_learners=True)) is warns
