"""This is the adapter for Hugging Face Transformers. `TransformersLearner` fine-tunes a Transformers model, with or
without PEFT."""

from metisfl_learner.adapters.transformers.learner import TransformersLearner

__all__ = ["TransformersLearner"]
