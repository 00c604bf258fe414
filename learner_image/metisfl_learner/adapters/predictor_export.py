"""Writes the model behind a predictor in the format of its framework, without a learner and its data."""

from pathlib import Path

import numpy as np
import safetensors.numpy

from metisfl_learner.learner import LearnerContext
from metisfl_learner.prediction import Predictor, TrainedModel

WEIGHTS_FILE = "model.safetensors"


def export_predictor(
    predictor: Predictor, trained: TrainedModel, framework: str, folder: Path, context: LearnerContext, *, merge: bool
) -> None:
    """Write to `folder` what the adapter of `framework` would write, or else only the weights. Raises ValueError."""
    model = getattr(predictor.predict, "__self__", None) if predictor.model is None else predictor.model
    packages = {base.__module__.partition(".")[0] for base in type(model).__mro__}
    if "torch" in packages and "keras" not in packages:
        from metisfl_learner.adapters.torch.export import export_module

        export_module(model, folder, context, None, merge=merge)
        if predictor.tokenizer is not None:
            predictor.tokenizer.save_pretrained(str(folder))
    elif merge:
        raise ValueError("the predictor has no adapters that can be merged; omit --merge")
    elif "keras" in packages:
        from metisfl_learner.adapters.keras.export import export_keras, invented_inputs

        export_keras(model, folder, invented_inputs(model, len(trained.features)), context.warn)
    elif "sklearn" in packages:
        import joblib

        joblib.dump(model, folder / "model.joblib")
    elif framework in ("torch", "lightning"):
        from metisfl_learner.adapters.torch.export import export_weights

        export_weights(trained.weights, folder)
    else:
        context.logger.warning("only the weights are written; set Predictor.model for a model of Keras or scikit-learn")
        arrays = {name: np.asarray(array, order="C") for name, array in trained.weights.items()}
        safetensors.numpy.save_file(arrays, folder / WEIGHTS_FILE)
