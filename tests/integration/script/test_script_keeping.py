"""A script that crashes in the middle of a round and starts again equals the script alone."""

import random
from dataclasses import replace

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import script
from metisfl_learner.context.pending_writes import PendingWrites
from metisfl_learner.exits import FaultError
from metisfl_learner.script.job import ScriptError, ScriptRefusedError
from tests.conformance.rounds import context, received
from tests.integration.script.crashes import Crash
from tests.integration.script.in_thread import federate
from tests.integration.script.started_scripts import task
from tests.support.held_states import make_states_large, written_rounds
from tests.support.script_threads import scripts

torch = pytest.importorskip("torch")


def holding(folder, **parameters):
    """The context of a learner's process, in which a large state stays in memory."""
    return replace(context(folder), parameters=parameters, pending_writes=PendingWrites(pytest.fail))


def network():
    torch.manual_seed(0)
    return torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.Dropout(0.2), torch.nn.Linear(8, 1))


def own_loop(results, crash):
    random.seed(0)
    model, counts, rng = network(), {"steps": 0}, np.random.default_rng(0)
    optimizer = torch.optim.Adam(model.parameters(), 0.1)
    scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 2, 0.5)
    held_out = {"test_examples": 1, "evaluate": lambda: {"noise": random.random()}}
    for _ in script.rounds(
        model, examples=8, send=["0.*"], keep=[optimizer, scheduler, counts, rng], alone=3, **held_out
    ):
        for _ in range(3):
            counts["steps"] += 1
            optimizer.zero_grad()
            (model(torch.randn(4, 4)) - rng.normal() - random.random() - counts["steps"]).square().mean().backward()
            optimizer.step()
            scheduler.step()
            crash()
    results.append(model.state_dict())


@pytest.mark.parametrize(("crash_at", "repeat"), [(2, None), (5, None), (0, 1), (0, 3)])
def test_a_loop_with_personal_layers_and_random_numbers(tmp_path, crash_at, repeat):
    results, crash = [], Crash(crash_at)
    own_loop(results, Crash())
    federate(tmp_path, lambda: own_loop(results, crash), repeat=repeat)
    assert crash.calls > 9
    torch.testing.assert_close(*results, atol=0, rtol=0)


def test_a_diverged_round_has_no_effect_and_another_optimiser_is_refused(tmp_path):
    def main(*kept):
        model, moment = {"w": np.zeros(1)}, {"value": 0.0}
        for epoch in script.rounds(model, examples=1, keep=[moment, *kept]):
            moment["value"] += np.nan if epoch.number == 2 else 1
            model["w"] += moment["value"]

    with scripts() as start:
        learner = start(context(tmp_path), main)
        np.testing.assert_equal(
            [learner.train({"w": np.zeros(1)}, task(n)).weights["w"][0] for n in (1, 2, 3)], [1, np.nan, 2]
        )
        with pytest.raises(ScriptError, match="remove the folder script-states"):
            start(context(tmp_path), lambda: main({})).train({"w": np.zeros(1)}, task(4))
        with pytest.raises(ScriptError, match="keep has a float"):
            start(context(tmp_path), lambda: main(0.1))


def with_trainer(results, crash, folder, max_steps=9, change=None, **options):
    from transformers import Trainer, TrainerCallback, TrainingArguments

    class Model(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.layers = network()

        def forward(self, x, labels):
            return {"loss": (self.layers(x)[:, 0] - labels).square().mean()}

    model = Model()
    rows = [{"x": x, "labels": x.sum()} for x in torch.randn(14, 4)]
    settings = {"max_steps": max_steps, "per_device_train_batch_size": 2, "learning_rate": 0.1, "warmup_steps": 2}
    arguments = TrainingArguments(str(folder), use_cpu=True, report_to="none", save_steps=1, **settings | options)
    trainer = Trainer(model, arguments, train_dataset=rows[:12], eval_dataset=rows[12:])
    trainer.add_callback(type("Crashing", (TrainerCallback,), {"on_step_begin": staticmethod(crash)}))
    script.federate(trainer)
    if change:
        hooks = dict.fromkeys(("on_step_end", "on_epoch_end"), lambda *_, **__: change(model))
        trainer.add_callback(type("Late", (TrainerCallback,), hooks))
    # The script's own checkpoint is from the middle of the round.
    trainer.train(resume_from_checkpoint=any(folder.glob("checkpoint-*")))
    results.append(model.state_dict())


@pytest.mark.parametrize(("crash_at", "repeat"), [(2, None), (6, None), (8, None), (0, 3)])
def test_a_trainer(tmp_path, crash_at, repeat):
    pytest.importorskip("transformers")
    results, crash = [], Crash(crash_at)
    with_trainer(results, Crash(), tmp_path / "alone")
    federate(
        tmp_path, lambda: with_trainer(results, crash, tmp_path / "own"), repeat=repeat, steps=3, inexact=crash_at == 6
    )
    assert crash.calls > 9
    torch.testing.assert_close(*results, atol=0, rtol=0)


def shrink(module, *_):
    module.layers[0].weight.data *= 0.9


@pytest.mark.parametrize(("strategy", "crash_at"), [("steps", 8), ("epoch", 8), ("epoch", 14)])
def test_a_trainer_that_evaluates_for_its_schedule_and_has_a_later_callback(tmp_path, strategy, crash_at):
    pytest.importorskip("transformers")
    options = {
        "eval_strategy": strategy,
        "eval_steps": 1,
        "metric_for_best_model": "loss",
        "change": shrink,
        "max_steps": 18,
    }
    # Each evaluation but the first halves the learning rate.
    halving = {"patience": 0, "factor": 0.5, "threshold": 1e9, "threshold_mode": "abs"}
    options |= {"lr_scheduler_type": "reduce_lr_on_plateau", "lr_scheduler_kwargs": halving}
    results, crash = [], Crash(crash_at)
    with_trainer(results, Crash(), tmp_path / "alone", **options)
    federate(tmp_path, lambda: with_trainer(results, crash, tmp_path / "own", **options))
    assert crash.calls > 18
    torch.testing.assert_close(*results, atol=0, rtol=0)


def test_a_trainer_whose_schedule_is_used_up_is_refused_and_continues_with_a_longer_one(tmp_path):
    pytest.importorskip("transformers")
    with scripts() as start:
        learner = start(context(tmp_path), lambda: with_trainer([], Crash(), tmp_path / "a", max_steps=4))
        weights = received(learner.initial_weights())
        learner.train(weights, task(1, steps=3))
        with pytest.raises(ScriptRefusedError, match=r"would end at step 6.*raise its num_train_epochs or max_steps"):
            learner.train(weights, task(2, steps=3))
        learner = start(context(tmp_path), lambda: with_trainer([], Crash(), tmp_path / "b", max_steps=6))
        assert learner.train(weights, task(2, steps=3)).batches == 3
        with pytest.raises(ScriptRefusedError, match="would end at step 9"):
            learner.train(weights, task(3, steps=3))


def with_lightning(results, crash, max_epochs=3, callbacks=(), hooks=None, loader=None, **settings):
    import lightning

    class Model(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.layers = network()[::2]

        def training_step(self, batch, _):
            crash()
            return (self.layers(batch) - 1).square().mean()

        def validation_step(self, batch, _):
            self.log("val/loss", (self.layers(batch) - 1).square().mean(), batch_size=len(batch))

        def configure_optimizers(self):
            optimizer = torch.optim.Adam(self.parameters(), 0.1)
            return [optimizer], [
                {"scheduler": torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5), "interval": interval}
            ]

    model, interval = type("Hooked", (Model,), hooks or {})(), "epoch"
    data = torch.utils.data.DataLoader(torch.randn(5, 4), batch_size=2)
    quiet = {
        "logger": False,
        "enable_checkpointing": False,
        "enable_progress_bar": False,
        "enable_model_summary": False,
    }
    trainer = lightning.Trainer(max_epochs=max_epochs, accelerator="cpu", callbacks=list(callbacks), **quiet | settings)
    script.federate(trainer)
    trainer.fit(model, torch.utils.data.DataLoader(data.dataset, batch_size=2, **loader or {}), data)
    results.append((model.state_dict(), float((model.layers(data.dataset) - 1).square().mean().detach())))


@pytest.mark.filterwarnings("ignore:::lightning")
@pytest.mark.parametrize(("crash_at", "steps"), [(0, None), (5, None), (0, 3), (8, 3)])
def test_lightning(tmp_path, crash_at, steps):
    pytest.importorskip("lightning")
    results, crash = [], Crash(crash_at)
    for epochs in (2, 3):
        with_lightning(results, Crash(), epochs)
    metrics = federate(tmp_path, lambda: with_lightning(results, crash, 100), steps=steps, inexact=crash_at == 8)
    assert metrics[-1] == {"val_loss": pytest.approx(results[0][1])}
    torch.testing.assert_close(*results[1:], atol=0, rtol=0)


@pytest.mark.filterwarnings("ignore:::lightning")
@pytest.mark.parametrize(("crash_at", "repeat", "generator"), [(2, None, False), (8, None, False), (0, 2, True)])
def test_lightning_continues_its_counters_callbacks_shuffling_and_plateau(tmp_path, crash_at, repeat, generator):
    lightning = pytest.importorskip("lightning")

    class Decay(lightning.Callback):
        factor = 1

        def on_train_epoch_start(self, trainer, module):
            self.factor *= 0.9
            module.layers[0].weight.data *= self.factor

        def state_dict(self):
            return {"factor": self.factor}

        def load_state_dict(self, state):
            self.factor = state["factor"]

    def configure_optimizers(module):
        optimizer = torch.optim.Adam(module.parameters(), 0.1)
        halving = {"patience": 0, "factor": 0.5, "threshold": 1e9, "threshold_mode": "abs"}
        scheduler = torch.optim.lr_scheduler.ReduceLROnPlateau(optimizer, **halving)
        return {"optimizer": optimizer, "lr_scheduler": {"scheduler": scheduler, "monitor": "val/loss"}}

    def main(crash):
        def training_step(module, batch, _):
            crash()
            return (
                (module.layers(torch.dropout(batch, 0.2, True)) - module.current_epoch - module.global_step)
                .square()
                .mean()
            )

        hooks = {"training_step": training_step, "configure_optimizers": configure_optimizers}
        loader = {"shuffle": True, "generator": torch.Generator().manual_seed(1) if generator else None}
        with_lightning(results, crash, 3, [Decay()], hooks, loader)

    results, crash = [], Crash(crash_at)
    main(Crash())
    federate(tmp_path, lambda: main(crash), repeat=repeat)
    assert crash.calls > 9
    torch.testing.assert_close(*results, atol=0, rtol=0)


@pytest.mark.filterwarnings("ignore:::lightning")
@pytest.mark.parametrize(("hook", "steps"), [("on_train_epoch_end", None), ("on_train_batch_end", 3)])
def test_what_lightning_hooks_do_to_the_weights_is_sent_and_the_checkpoint_is_published(tmp_path, hook, steps):
    lightning = pytest.importorskip("lightning")

    def main(epochs, **settings):
        callback = type("Shrink", (lightning.Callback,), {hook: lambda _, __, module, *___: shrink(module)})
        with_lightning(results, Crash(), epochs, [callback()], {hook: shrink}, **settings)

    results = []
    main(3)
    federate(tmp_path, lambda: main(100, enable_checkpointing=True, default_root_dir=tmp_path), steps=steps)
    torch.testing.assert_close(*results, atol=0, rtol=0)
    (checkpoint,) = tmp_path.glob("checkpoints/*")
    torch.testing.assert_close(torch.load(checkpoint)["state_dict"], results[0][0], atol=0, rtol=0)


def test_the_batch_size_of_a_trainer_is_that_of_its_loader(tmp_path):
    transformers = pytest.importorskip("transformers")

    def main():
        arguments = transformers.TrainingArguments(str(tmp_path), use_cpu=True, per_device_train_batch_size=8)
        trainer = transformers.Trainer(network(), arguments, train_dataset=torch.zeros(16, 4))
        trainer.get_train_dataloader = lambda: torch.utils.data.DataLoader(trainer.train_dataset, batch_size=2)
        script.federate(trainer)
        trainer.train()

    with scripts() as start:
        assert start(context(tmp_path), main).smallest_batch == 2


@pytest.mark.filterwarnings("ignore:::lightning")
def test_a_lightning_trainer_that_ends_early_is_refused(tmp_path):
    callbacks = pytest.importorskip("lightning.pytorch.callbacks")
    with scripts() as start:
        with pytest.raises(ScriptError, match="EarlyStopping would end one site alone"):
            start(context(tmp_path), lambda: with_lightning([], Crash(), 1, [callbacks.EarlyStopping("val/loss")]))
        learner = start(context(tmp_path), lambda: with_lightning([], Crash(), 1))
        with pytest.raises(ScriptError, match="raise its max_epochs"):
            learner.train(received(learner.initial_weights()), task(1, epochs=2))
        weights = received(learner.initial_weights())
        learner.train(weights, task(1))
        with pytest.raises(ScriptRefusedError, match="raise its max_epochs"):
            learner.train(weights, task(2))
        learner = start(context(tmp_path), lambda: with_lightning([], Crash(), 2))
        assert learner.train(weights, task(2)).batches == 3


@pytest.mark.filterwarnings("ignore:::lightning")
def test_lightning_with_two_optimisers_and_a_layer_that_is_unfrozen_later(tmp_path):
    lightning = pytest.importorskip("lightning")

    class Model(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.automatic_optimization = False
            self.first = torch.nn.Parameter(torch.zeros(1))
            self.second = torch.nn.Parameter(torch.zeros(1), requires_grad=False)

        def training_step(self, batch, _):
            self.second.requires_grad_(True)
            for optimizer, parameter in zip(self.optimizers(), self.parameters(), strict=True):
                optimizer.zero_grad()
                self.manual_backward(-parameter.sum())
                optimizer.step()

        def configure_optimizers(self):
            return [torch.optim.SGD([each], 1) for each in self.parameters()]

    def main():
        trainer = lightning.Trainer(max_epochs=9, accelerator="cpu", barebones=True)
        script.federate(trainer, send="all")
        trainer.fit(Model(), torch.utils.data.DataLoader(torch.zeros(3)))

    with scripts() as start:
        learner = start(context(tmp_path), main)
        result = learner.train(received(learner.initial_weights()), task(1, steps=4))
        assert (result.batches, result.weights["first"][0], result.weights["second"][0]) == (4, 4, 4)


def test_personal_layers_need_storage(tmp_path):
    in_pod = context(tmp_path)
    in_pod.state_warnings.ends_with_pod = in_pod.state_warnings.needs_storage = True
    with scripts() as start:
        start(in_pod, lambda: own_loop([], Crash()))
    with pytest.raises(FaultError, match="would lose its personal tensors whenever"):
        in_pod.state_warnings.check_storage(in_pod.stop_unless_accepted)


def test_lost_state_is_reported_before_the_first_task(tmp_path):
    replaced = context(tmp_path)
    replaced.state_warnings.has_contributed = True
    with scripts() as start:
        start(replaced, lambda: own_loop([], Crash()))
    assert list(replaced.warnings.messages) == ["LearnerStateLost"]


@pytest.mark.filterwarnings("ignore:::lightning")
@pytest.mark.parametrize("kind", ["own loop", "transformers", "lightning"])
@pytest.mark.parametrize(("setting", "repeat"), [("auto", None), ("always", 3)])
def test_large_moments_stay_in_the_script_and_are_written_at_its_end(tmp_path, monkeypatch, kind, setting, repeat):
    make_states_large(monkeypatch)
    if kind != "own loop":
        pytest.importorskip(kind)
    results = []
    main = {
        "own loop": lambda: own_loop(results, Crash()),
        "transformers": lambda: with_trainer(results, Crash(), tmp_path / str(len(results))),
        "lightning": lambda: with_lightning(results, Crash()),
    }[kind]
    main()
    steps = 3 if kind == "transformers" else None
    federate(tmp_path, main, repeat=repeat, site=lambda folder: holding(folder, saveOptimizer=setting), steps=steps)
    torch.testing.assert_close(*results, atol=0, rtol=0)
    assert written_rounds(tmp_path) == ([2, 3] if repeat else [3])


def test_a_script_repeats_a_round_with_the_moments_on_disk_or_says_that_it_could_not(tmp_path, monkeypatch):
    def train(number):
        learner.context.timeline.enter(pb.Task(round=number, model_version=number - 1))
        learner.evaluate_before_training(weights, task(number))
        return learner.train(weights, task(number)).weights["0.weight"]

    make_states_large(monkeypatch)
    with scripts() as start:
        learner = start(context(tmp_path / "small"), lambda: own_loop([], Crash()))
        weights = received(learner.initial_weights())
        expected = [train(number) for number in (1, 2, 3)]

        site = holding(tmp_path / "large")
        learner = start(site, lambda: own_loop([], Crash()))
        np.testing.assert_array_equal([train(1), train(1)], [expected[0]] * 2)
        site.pending_writes.finish()
        learner = start(holding(tmp_path / "large"), lambda: own_loop([], Crash()))
        np.testing.assert_array_equal([train(2), train(2), train(3)], [expected[1], expected[1], expected[2]])
        assert not learner.context.warnings.messages

        assert not np.array_equal(train(3), expected[2])
        assert "continues with one from round 3" in learner.context.warnings.messages["LearnerStateLost"]
