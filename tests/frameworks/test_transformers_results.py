"""Exports and pooled metrics of TransformersLearner, against Transformers, PEFT and scikit-learn."""

import copy

import numpy as np
import pytest
import torch
from peft import LoraConfig, PeftModel, get_peft_model
from sklearn.metrics import f1_score
from transformers import (
    AutoModelForSequenceClassification,
    AutoTokenizer,
    BertForSequenceClassification,
    BertForTokenClassification,
    ByT5Tokenizer,
    EncoderDecoderConfig,
    EncoderDecoderModel,
)

from metisfl.metrics.pooled import values_of
from metisfl_learner.adapters.transformers import TransformersLearner
from metisfl_learner.adapters.transformers.padding import padded
from tests.frameworks.transformers_samples import classifier, language_model, texts
from tests.support.torch_samples import task

INPUTS = torch.arange(1, 9).reshape(2, 4)


@pytest.fixture
def tuned(make_context, tmp_path):
    """Returns a new learner, the weights that another one has trained, and the logits of that one."""
    classifier().save_pretrained(tmp_path / "base")

    def create(change):
        base = AutoModelForSequenceClassification.from_pretrained(tmp_path / "base")
        model = get_peft_model(base, LoraConfig(task_type="SEQ_CLS", target_modules=["query", "value"]))
        change(base)
        data = texts(8, labels=0) + texts(8, labels=1)
        return TransformersLearner(make_context(), model, {"train": data, "test": data}, tokenizer=ByT5Tokenizer())

    def train(change=lambda base: None):
        trainer = create(change)
        weights = trainer.train(trainer.initial_weights(), task(learning_rate=0.05)).weights
        return create(change), weights, trainer.model.eval()(INPUTS).logits

    return train


def test_an_adapter_alone_gives_the_trained_model(tuned, tmp_path):
    learner, weights, expected = tuned()
    learner.export_model(weights, tmp_path / "out")
    assert not (tmp_path / "out" / "model.safetensors").exists()
    base = AutoModelForSequenceClassification.from_pretrained(tmp_path / "base")
    assert not torch.allclose(base(INPUTS).logits, expected, atol=1e-3)
    torch.testing.assert_close(PeftModel.from_pretrained(base, tmp_path / "out").eval()(INPUTS).logits, expected)


@pytest.mark.parametrize(
    "change",
    [
        lambda base: base.bert.embeddings.LayerNorm.requires_grad_(),
        lambda base: base.bert.pooler.dense.bias.data.add_(1),
    ],
    ids=["a trained layer", "another base"],
)
def test_an_incomplete_adapter_is_refused_and_can_be_merged(tuned, tmp_path, change):
    learner, weights, expected = tuned(change)
    with pytest.raises(ValueError, match=r"is not in the adapter, .*use --merge"):
        learner.export_model(weights, tmp_path / "adapter")
    learner.export_model(weights, tmp_path / "out", merge=True)
    merged = AutoModelForSequenceClassification.from_pretrained(tmp_path / "out")
    torch.testing.assert_close(merged(INPUTS).logits, expected)
    assert AutoTokenizer.from_pretrained(tmp_path / "out")("a") == ByT5Tokenizer()("a")


def pooled(context, model, data, name):
    learner = TransformersLearner(
        context, model, {"train": data, "test": data}, pooled_metrics=[name], micro_batch_size=3
    )
    return values_of(learner.evaluate(learner.initial_weights()).sums)[name]


def test_perplexity_is_that_of_all_tokens(make_context):
    model, data = language_model(), texts(10)
    expected = model(**padded(data, pad_token=0)).loss.exp().item()
    assert pooled(make_context(), model, data, "perplexity") == pytest.approx(expected, rel=1e-5)


def test_f1_of_tokens_leaves_out_padding(make_context):
    config = classifier().config
    config.num_labels = 3
    model = BertForTokenClassification(config).eval()
    data = [text | {"labels": [token % 3 for token in text["input_ids"]]} for text in texts(10)]
    predicted = np.hstack([model(torch.tensor([text["input_ids"]])).logits[0].argmax(-1).numpy() for text in data])
    expected = f1_score(np.hstack([text["labels"] for text in data]), predicted, average="macro")
    assert pooled(make_context(), model, data, "f1") == pytest.approx(expected)


@pytest.mark.parametrize("labels", ["one", "several"])
def test_f1_of_texts_is_that_of_scikit_learn(make_context, labels):
    model, data = classifier().eval(), texts(12)
    logits = torch.cat([model(torch.tensor([text["input_ids"]])).logits for text in data]).detach()
    # Without this change, the untrained model would predict the same for all texts.
    model.classifier.bias.data -= logits.mean(0)
    logits = (logits - logits.mean(0)).numpy()
    if labels == "one":
        targets, predicted = np.arange(12) % 2, logits.argmax(1)
        expected = f1_score(targets, predicted)
    else:
        targets, predicted = np.arange(12)[:, None] % [2, 3] == 0, logits > 0
        expected = f1_score(targets, predicted, average="macro")
        targets = targets.astype(float)
    data = [text | {"labels": target.tolist()} for text, target in zip(data, targets, strict=True)]
    assert pooled(make_context(), model, data, "f1") == pytest.approx(expected)


def test_a_model_whose_config_does_not_describe_its_head_is_not_exported(make_context, tmp_path):
    model = classifier()
    model.classifier = torch.nn.Linear(8, 5)
    model.num_labels = 5
    learner = TransformersLearner(make_context(), model, texts(8, labels=0))
    with pytest.raises(ValueError, match="from_pretrained cannot load the export"):
        learner.export_model(learner.initial_weights(), tmp_path)


class WithArgument(BertForSequenceClassification):
    def __init__(self, config, temperature):
        super().__init__(config)
        self.temperature = temperature


def test_a_class_with_further_arguments_is_exported_with_a_warning(make_context, tmp_path):
    learner = TransformersLearner(make_context(), WithArgument(classifier().config, 2), texts(8, labels=0))
    weights, expected = trained(learner)
    learner.export_model(weights, tmp_path)
    assert "ExportNotChecked" in learner.context.warnings.messages
    torch.testing.assert_close(WithArgument.from_pretrained(tmp_path, 2)(INPUTS).logits, expected)


def with_added_adapter(make_context, folder, **config):
    model = AutoModelForSequenceClassification.from_pretrained(folder)
    model.add_adapter(LoraConfig(target_modules=["query", "value"], **config))
    return model, lambda: TransformersLearner(make_context(), model, texts(8, labels=0) + texts(8, labels=1))


def trained(learner, learning_rate=0.05):
    """The weights after a task, and the logits that they give."""
    weights = learner.train(learner.initial_weights(), task(learning_rate=learning_rate)).weights
    return weights, learner.model.eval()(INPUTS).logits.detach()


@pytest.mark.parametrize("merge", [False, True])
@pytest.mark.parametrize("head", ["frozen", "saved", "trained"])
def test_an_adapter_that_transformers_added_is_exported_whole_or_refused(make_context, tmp_path, head, merge):
    classifier().save_pretrained(tmp_path / "base")
    saved = ["classifier"] if head == "saved" else None
    model, create = with_added_adapter(make_context, tmp_path / "base", modules_to_save=saved)
    if head == "trained":
        model.classifier.requires_grad_()
    learner = create()
    weights, expected = trained(learner)
    if head == "trained" and not merge:
        with pytest.raises(ValueError, match=r"'classifier.weight' is not in the adapter, .*use --merge"):
            learner.export_model(weights, tmp_path / "out")
        return
    learner.export_model(weights, tmp_path / "out", merge=merge)
    assert (tmp_path / "out" / "adapter_config.json").exists() != merge
    torch.testing.assert_close(
        AutoModelForSequenceClassification.from_pretrained(tmp_path / "out")(INPUTS).logits, expected
    )


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
def test_merging_keeps_a_change_that_the_dtype_of_the_base_would_round_away(make_context, tmp_path, dtype):
    model = get_peft_model(classifier().to(dtype), LoraConfig(r=8, lora_alpha=8, target_modules=["value"]))
    learner = TransformersLearner(make_context(), model, texts(8, labels=0))
    weights = learner.train(learner.initial_weights(), task(learning_rate=1e-4)).weights
    name = "bert.encoder.layer.0.attention.self.value"
    before = model.get_base_model().get_submodule(name).base_layer.weight.detach().double().numpy()
    a, b = (weights[f"base_model.model.{name}.lora_{each}.default.weight"].astype(np.float64) for each in "AB")
    learner.export_model(weights, tmp_path, merge=True)
    after = AutoModelForSequenceClassification.from_pretrained(tmp_path).get_submodule(name).weight.detach().numpy()
    assert np.linalg.norm(after - before - b @ a) < 0.01 * np.linalg.norm(b @ a)


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
def test_trained_float32_layers_of_a_16_bit_model_are_not_rounded(make_context, tmp_path, dtype):
    model = classifier().to(dtype).requires_grad_(False)
    model.classifier.requires_grad_()
    learner = TransformersLearner(make_context(), model, texts(8, labels=0))
    weights = learner.train(learner.initial_weights(), task(learning_rate=1e-4)).weights
    learner.export_model(weights, tmp_path)
    loaded = AutoModelForSequenceClassification.from_pretrained(tmp_path)
    np.testing.assert_array_equal(loaded.classifier.weight.detach(), weights["classifier.weight"])


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda model: setattr(model, "classifier", torch.nn.Sequential(model.classifier)), "'classifier.0.weight'"),
        (lambda model: setattr(model.bert.pooler, "activation", torch.nn.Sigmoid()), "its outputs differ"),
    ],
    ids=["another head", "another activation"],
)
def test_a_model_that_its_configuration_does_not_describe_is_refused(make_context, tmp_path, change, message):
    change(model := classifier())
    learner = TransformersLearner(make_context(), model, texts(8, labels=0))
    with pytest.raises(ValueError, match=message):
        learner.export_model(learner.initial_weights(), tmp_path)


def test_an_adapter_with_a_name_of_its_own_is_exported(make_context, tmp_path):
    classifier().save_pretrained(tmp_path / "base")
    base = AutoModelForSequenceClassification.from_pretrained(tmp_path / "base")
    model = get_peft_model(base, LoraConfig(target_modules=["value"]), "letters")
    learner = TransformersLearner(make_context(), model, texts(8, labels=0))
    weights, expected = trained(learner)
    learner.export_model(weights, tmp_path / "out")
    loaded = AutoModelForSequenceClassification.from_pretrained(tmp_path / "out" / "letters")
    torch.testing.assert_close(loaded(INPUTS).logits, expected)


def test_a_model_of_several_parts_is_merged_in_float32(make_context, tmp_path):
    """Each part has a configuration with a dtype of its own."""
    part = classifier().config
    config = EncoderDecoderConfig.from_encoder_decoder_configs(part, copy.deepcopy(part))
    EncoderDecoderModel(config).to(torch.bfloat16).save_pretrained(tmp_path / "base")
    model = get_peft_model(EncoderDecoderModel.from_pretrained(tmp_path / "base"), LoraConfig(target_modules=["value"]))
    learner = TransformersLearner(make_context(), model, texts(8))
    learner.export_model(learner.initial_weights(), tmp_path / "out", merge=True)
    assert {each.dtype for each in EncoderDecoderModel.from_pretrained(tmp_path / "out").parameters()} == {
        torch.float32
    }
