"""Fine-tunes a language model on the answers in a file of conversations. federation.yaml has the settings."""

from metisfl_learner.adapters.transformers.chat import ChatLearner


class MyLearner(ChatLearner):
    """To train another adapter than LoRA on all linear layers, override the class method `adapter_config`."""
