"""A script that was written for 16 bits learns from small steps as much as a plain loop in float32."""

import copy
from dataclasses import replace

import pytest

from metisfl_learner import script
from tests.conformance.rounds import context
from tests.integration.script.in_processes import HERE, TWO_RANKS, federate
from tests.integration.script.in_thread import federate as federate_in_thread
from tests.integration.script.started_scripts import task
from tests.support.script_threads import scripts

torch = pytest.importorskip("torch")
samples = pytest.importorskip("tests.integration.script.narrow_script")
X, Y = samples.X, samples.Y


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16], ids=str)
@pytest.mark.parametrize("frozen", [slice(0), slice(1, 3)], ids=["all trained", "frozen layers"])
def test_a_loop_with_16_bit_inputs_and_an_optimiser_that_has_a_state(tmp_path, dtype, frozen):
    def adagrad(model):
        return torch.optim.Adagrad(model.parameters(), samples.RATE, foreach=True, initial_accumulator_value=0.25)

    def main():
        optimizer = adagrad(model)
        for _ in script.rounds(model, examples=len(X), keep=[optimizer]):
            samples.step(lambda inputs: model[1:](model[0](inputs)), optimizer, X.to(dtype), Y.to(dtype))
        results.append(model(X.to(dtype)))
        results.append(optimizer.state[model[0].weight]["sum"])

    model, results = samples.network(dtype), []
    model[frozen].requires_grad_(False)
    start = copy.deepcopy(model)
    federate_in_thread(tmp_path, main)
    samples.assert_like_a_plain_loop(model.state_dict(), start, adagrad)
    assert [result.dtype for result in results] == [dtype, torch.float32]
    assert all(layer.weight.dtype == dtype for layer in model[frozen][1:])


def test_a_trainer_of_transformers(tmp_path):
    transformers = pytest.importorskip("transformers")

    class Model(torch.nn.Sequential):
        def forward(self, x, labels):
            return {"loss": torch.nn.functional.mse_loss(super().forward(x), labels)}

    def main():
        rows = [{"x": x, "labels": y, "unused": "text"} for x, y in zip(X.bfloat16(), Y.bfloat16(), strict=True)]
        settings = {"max_steps": 3, "per_device_train_batch_size": len(X), "max_grad_norm": 0}
        settings |= {"optim": "sgd", "learning_rate": samples.RATE, "lr_scheduler_type": "constant"}
        arguments = transformers.TrainingArguments(str(tmp_path), use_cpu=True, report_to="none", **settings)
        trainer = transformers.Trainer(model, arguments, train_dataset=rows)
        script.federate(trainer)
        trainer.train()

    model = Model(*samples.network())
    federate_in_thread(tmp_path, main)
    samples.assert_like_a_plain_loop(model.state_dict(), samples.network())


@pytest.mark.filterwarnings("ignore:::lightning")
@pytest.mark.parametrize("precision", ["32-true", "bf16-true"])
def test_a_trainer_of_lightning(tmp_path, precision):
    lightning = pytest.importorskip("lightning")

    class Model(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.layers = samples.network()

        def training_step(self, batch):
            return torch.nn.functional.mse_loss(self.layers(batch[0]), batch[1])

        def configure_optimizers(self):
            return samples.sgd(self)

    def main():
        trainer = lightning.Trainer(accelerator="cpu", max_epochs=3, precision=precision, barebones=True)
        script.federate(trainer)
        rows = torch.utils.data.TensorDataset(X.bfloat16(), Y.bfloat16())
        trainer.fit(model, torch.utils.data.DataLoader(rows, len(X)))

    model = Model()
    if precision == "bf16-true":
        with scripts() as start:
            assert start(context(tmp_path), main).initial_weights()["layers.0.weight"].dtype.name == "bfloat16"
    else:
        federate_in_thread(tmp_path, main)
        samples.assert_like_a_plain_loop(model.layers.state_dict(), samples.network())


@pytest.mark.parametrize(
    ("keep_bfloat16", "widens", "sent"),
    [(False, True, "float32"), (True, True, "bfloat16"), (False, False, "bfloat16")],
    ids=["default", "option", "stored model"],
)
def test_the_type_that_is_sent(tmp_path, keep_bfloat16, widens, sent):
    def main():
        model = samples.network()
        optimizer = samples.sgd(model)
        for _ in script.rounds(model, examples=len(X), keep_bfloat16=keep_bfloat16):
            samples.step(model, optimizer, X.bfloat16(), Y.bfloat16())

    with scripts() as start:
        learner = start(replace(context(tmp_path), widens_16_bits=widens), main)
        assert learner.train(learner.initial_weights(), task(1)).weights["0.weight"].dtype.name == sent
        assert learner.context.placement.has_widened == (sent == "float32")


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", ["ddp", "fsdp"])
def test_two_ranks(tmp_path, kind):
    from safetensors.torch import load_file

    federate(tmp_path, ["torchrun", *TWO_RANKS, str(HERE / "narrow_script.py"), kind], 1)
    samples.assert_like_a_plain_loop(load_file(tmp_path / "out/model.safetensors"), samples.network())
