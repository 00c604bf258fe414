"""Classes and scripts find the same vocabulary, wherever the tokenizer is."""

from functools import partial
from types import SimpleNamespace

import pytest
import torch
from torch.utils.data import DataLoader, TensorDataset, default_collate

from metisfl.wire.input_names import InputNames
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.script_model import ScriptModule
from metisfl_learner.script.names import ScriptNames


class Letters:
    def get_vocab(self):
        return {"b": 1, "c": 0, "a": 2}


class Stack:
    def __init__(self, processor):
        self.processor = processor

    def __call__(self, examples):
        return default_collate(examples)


PROCESSOR = SimpleNamespace(feature_extractor=object(), tokenizer=Letters())


def with_global(examples):
    return default_collate([example for example in examples if PROCESSOR])


def with_argument(examples, tokenizer):
    return default_collate(examples)


def with_closure(collator):
    return lambda examples: collator(examples)


def declared(context, model, collate):
    """The input names of a class and of a script."""
    loader = DataLoader(TensorDataset(torch.zeros(4, 2), torch.zeros(4).long()), collate_fn=collate)
    of_class = InputNames.of(TorchLearner(context, model, loader, None).input_names)
    return [of_class, ScriptNames().declared(ScriptModule(model, "trainable"), loader, 0)]


@pytest.mark.parametrize(
    "collate",
    [
        Stack(PROCESSOR),
        Stack(Letters()).__call__,
        with_global,
        partial(with_argument, tokenizer=Letters()),
        with_closure(Stack(PROCESSOR)),
    ],
    ids=["processor", "method", "global", "partial", "closure"],
)
def test_the_tokenizer_of_a_collator_is_found(make_context, collate):
    expected = InputNames.of({"vocabulary": ["c", "b", "a"]})
    assert declared(make_context(), torch.nn.Linear(2, 2), collate) == [expected] * 2


def test_the_labels_and_the_tokenizer_of_a_model_are_found(make_context):
    model = torch.nn.Linear(2, 2)
    model.config = SimpleNamespace(id2label={1: "ill", 0: "well"})
    model.tokenizer = Letters()
    expected = InputNames.of({"classes": ["well", "ill"], "vocabulary": ["c", "b", "a"]})
    assert declared(make_context(), model, None) == [expected] * 2


def test_a_method_with_another_meaning_is_no_vocabulary(make_context):
    class Words:
        def get_vocab(self, language):
            return [language]

    assert declared(make_context(), torch.nn.Linear(2, 2), Stack(Words())) == [InputNames()] * 2
