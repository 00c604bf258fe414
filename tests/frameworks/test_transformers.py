"""TransformersLearner against Transformers and PEFT themselves."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from peft import LoraConfig, get_peft_model
from torch import nn
from transformers import (
    ByT5Tokenizer,
    DataCollatorWithPadding,
)

from metisfl.metrics.pooled import values_of
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.transformers import TransformersLearner
from metisfl_learner.adapters.transformers.padding import padded
from tests.conformance.rounds import context, federate
from tests.frameworks.transformers_samples import classifier, language_model, texts
from tests.support.torch_samples import arrays, task

Context = Callable[..., LearnerContext]


@pytest.mark.parametrize("micro_batch_size", [32, 3])
def test_a_language_model_is_trained_as_by_hand(make_context: Context, micro_batch_size: int) -> None:
    """Texts of different lengths, and parts of a batch with different numbers of words: the steps are the same."""
    train = texts(16, title="not a number")
    options = {"micro_batch_size": micro_batch_size}
    learner = TransformersLearner(make_context(), language_model(), {"train": train, "test": train}, **options)
    result = learner.train(learner.initial_weights(), task(epochs=2, batch_size=8, learning_rate=0.01))

    model = language_model()
    optimizer = torch.optim.AdamW(model.parameters(), lr=0.01, weight_decay=0.0)
    for batch in task(epochs=2, batch_size=8).batches(16):
        total, words = torch.zeros(()), 0
        for index in batch:
            ids = torch.tensor([train[index]["input_ids"]])
            scores = model(input_ids=ids).logits[0, :-1]
            total = total + nn.functional.cross_entropy(scores, ids[0, 1:], reduction="sum")
            words += len(scores)
        optimizer.zero_grad()
        (total / words).backward()
        optimizer.step()
    expected = arrays(model)
    assert set(result.weights) == set(expected)
    for name, array in expected.items():
        np.testing.assert_allclose(result.weights[name], array, atol=2e-5, err_msg=name)


def test_only_adapters_are_sent_and_peft_merges_them(make_context: Context) -> None:
    def adapted() -> Any:
        return get_peft_model(classifier(), LoraConfig(task_type="SEQ_CLS", r=2, target_modules="all-linear"))

    examples = [{"input_ids": text["input_ids"], "label": i % 2, "idx": i} for i, text in enumerate(texts(30))]
    learner = TransformersLearner(make_context(), adapted(), examples)
    assert (learner.train_examples, learner.test_examples) == (27, 3)
    sent = learner.initial_weights()
    assert all("lora" in name or "modules_to_save" in name for name in sent)
    result = learner.train(sent, task(epochs=1, learning_rate=0.01))
    assert learner.evaluate(result.weights).metrics.keys() == {"loss", "accuracy"}
    # The published model has both, under the names that PEFT gives them.
    whole = {**result.weights, **learner.frozen_weights()}
    published = adapted()
    published.load_state_dict({name: torch.from_numpy(np.array(array)) for name, array in whole.items()})
    batch = {name: value for name, value in padded(examples, 0).items() if name in ("input_ids", "attention_mask")}
    learner.model.eval()
    merged = published.merge_and_unload().eval()
    with torch.no_grad():
        torch.testing.assert_close(merged(**batch).logits, learner.model(**batch).logits, atol=1e-5, rtol=1e-4)


def test_a_data_set_without_held_out_part_is_refused(make_context: Context) -> None:
    with pytest.raises(ValueError, match="the data set has the parts train, dev; it must have train and test"):
        TransformersLearner(make_context(), classifier(), {"train": texts(3), "dev": texts(3)})


def test_padding() -> None:
    batch = padded([{"input_ids": [3, 4, 5], "labels": [3, 4, 5]}, {"input_ids": [6], "labels": [6]}], pad_token=9)
    assert batch["input_ids"].tolist() == [[3, 4, 5], [6, 9, 9]]
    assert batch["labels"].tolist() == [[3, 4, 5], [6, -100, -100]]
    assert batch["attention_mask"].tolist() == [[1, 1, 1], [1, 0, 0]]


@pytest.mark.parametrize("micro_batch_size", [32, 3, 1])
@pytest.mark.parametrize("column", ["labels", "label_ids"])
def test_a_language_models_loss_is_the_mean_over_tokens(make_context, micro_batch_size, column):
    model, ids = language_model(), [text["input_ids"] for text in texts(7)]
    unanswered = {"input_ids": [1, 2, 3], column: [-100] * 3}
    data = [unanswered, *({"input_ids": text, column: text} for text in ids)]
    logits = torch.cat([model(torch.tensor([text])).logits[0, :-1] for text in ids])
    expected = nn.functional.cross_entropy(logits, torch.tensor([token for text in ids for token in text[1:]])).item()
    model = get_peft_model(model, LoraConfig(task_type="CAUSAL_LM", fan_in_fan_out=True))
    splits = {"train": data, "test": data}
    learner = TransformersLearner(make_context(), model, splits, micro_batch_size=micro_batch_size)
    evaluation = learner.evaluate(learner.initial_weights())
    assert evaluation.metrics == {"loss": pytest.approx(expected)}
    assert evaluation.metric_tokens == {"loss": len(logits)}
    assert values_of(evaluation.sums) == {"perplexity": pytest.approx(np.exp(expected), rel=1e-5)}
    result = learner.train(learner.initial_weights(), task(learning_rate=0.0))
    assert result.metrics == {"train_loss": pytest.approx(expected)}
    assert all(np.isfinite(array).all() for array in result.weights.values())


@pytest.mark.parametrize("label", [{"label": -1}, {"label": None}, {}], ids=str)
def test_a_test_split_without_labels_is_not_used(make_context, notes, label):
    splits = {"train": texts(20, labels=1), "test": [{"input_ids": [1, 2], **label}] * 7}
    learner = TransformersLearner(make_context(), classifier(), splits | {"validation": texts(5, labels=0)})
    assert (learner.train_examples, learner.test_examples) == (20, 5)
    learner = TransformersLearner(make_context(), classifier(), splits)
    assert (learner.train_examples, learner.test_examples) == (18, 2)
    assert "every tenth training example is held out" in notes.text


def test_text_columns_are_removed_only_for_the_collators_of_transformers(make_context):
    data = [text | {"text": "a", "tags": text["input_ids"]} for text in texts(30, labels=1)]

    def custom(examples):
        assert examples[0]["text"] == "a"
        return padded(examples, 0)

    collators = (DataCollatorWithPadding(ByT5Tokenizer()), custom)
    learners = [TransformersLearner(make_context(), classifier(), data, collator=each) for each in collators]
    found, expected = (each.evaluate(each.initial_weights()).metrics for each in learners)
    assert found == pytest.approx(expected)


@pytest.mark.parametrize("lora", [False, True])
@pytest.mark.parametrize("mixed_precision", [None, torch.float16])
def test_a_float16_checkpoint_is_fine_tuned(make_context, lora, mixed_precision):
    def checkpoint():
        model = classifier().half()
        return get_peft_model(model, LoraConfig(task_type="SEQ_CLS", target_modules="all-linear")) if lora else model

    data = [{"input_ids": [2 + i % 2, 5], "labels": i % 2} for i in range(20)]
    splits = {"train": data, "test": data}
    learner = TransformersLearner(make_context(), checkpoint(), splits, mixed_precision=mixed_precision)
    weights = learner.train(learner.initial_weights(), task(epochs=8, learning_rate=0.02)).weights
    loss = learner.evaluate(weights).metrics["loss"]
    assert loss < 0.1
    published = checkpoint().eval()
    published.load_state_dict({name: torch.tensor(a) for name, a in {**weights, **learner.frozen_weights()}.items()})
    assert published(**padded(data, 0)).loss.item() == pytest.approx(loss, abs=1e-3)


def test_labels_and_vocabulary_are_compared_between_sites(make_context):
    model, tokenizer = classifier(), ByT5Tokenizer()
    assert not TransformersLearner(make_context(), model, texts(9)).input_names
    model.config.id2label = {1: "broken", 0: "fine"}
    expected = {"classes": ["fine", "broken"], "vocabulary": tokenizer.convert_ids_to_tokens(range(len(tokenizer)))}
    for options in ({"tokenizer": tokenizer}, {"collator": DataCollatorWithPadding(tokenizer)}):
        assert TransformersLearner(make_context(), model, texts(9), **options).input_names == expected


@pytest.mark.parametrize("has_adapter", [False, True])
def test_a_model_with_a_personal_head_is_exported_with_the_reported_loss(tmp_path: Path, has_adapter: bool) -> None:
    examples = [text | {"labels": number % 2} for number, text in enumerate(texts(8))]

    def create(context: LearnerContext) -> TransformersLearner:
        model = classifier()
        if has_adapter:
            model = get_peft_model(model, LoraConfig(task_type="SEQ_CLS", r=2))
        send = ["*lora_*"] if has_adapter else ["bert.*"]
        return TransformersLearner(context, model, {"train": examples, "test": examples}, send=send)

    run = federate(create, tmp_path)
    personal = create(context(tmp_path / "state")).personal_weights()
    assert len(personal) == 2
    create(context()).export_model({**run.final, **personal}, tmp_path / "exported", merge=has_adapter)

    exported = type(classifier()).from_pretrained(tmp_path / "exported")
    losses = [
        exported(torch.tensor([each["input_ids"]]), labels=torch.tensor([each["labels"]])).loss for each in examples
    ]
    assert torch.stack(losses).mean().item() == pytest.approx(run.evaluation.metrics["loss"], rel=1e-4)
