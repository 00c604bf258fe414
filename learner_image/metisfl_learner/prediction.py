"""The argument and the result of `Learner.create_predictor`."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from numpy.typing import NDArray

if TYPE_CHECKING:
    from metisfl.tables.preparation import Preparation


@dataclass(frozen=True)
class TrainedModel:
    """What a run knows about its result, without any data. `features`, `classes` and `target_scale` are those that
    `Table` had in training, so one function can build the model from either."""

    weights: Mapping[str, NDArray[Any]]
    """All tensors of the model, as `metisfl.read_model` returns them."""

    parameters: Mapping[str, str]
    """The parameters of the first learner group that has trained the model, except for passwords and keys."""

    classes: Sequence[str] = ()
    """The values of a categorical target, or else the "classes" of `Learner.input_names`."""

    preparation: Preparation | None = field(default=None, repr=False)

    @property
    def features(self) -> list[str]:
        """The names of the model's inputs. The list is empty unless the model was trained with `spec.table`."""
        return self.preparation.features if self.preparation else []

    @property
    def buckets(self) -> int:
        """The value that `Table.buckets` had in training."""
        return self.preparation.buckets if self.preparation else 0

    @property
    def frozen_encoder(self) -> bool:
        """The value that `Table.frozen_encoder` had in training."""
        return self.preparation is not None and self.preparation.frozen_encoder

    @property
    def target_scale(self) -> tuple[float, float]:
        """The value that `Table.target_scale` had in training. Raises ValueError if it is not known."""
        if self.preparation is None:
            raise ValueError("the scale of the target is not known, because the model was not trained with spec.table")
        return self.preparation.target_scale()


class NewExample(NamedTuple):
    """One example that `Predictor.read` has found."""

    name: str
    """What the output calls the example, such as the path of its file."""

    input: Any
    """What `Predictor.predict` gets for the example."""

    target: str | float | None = None
    """The true answer, for `metisfl evaluate`: the name of a class, or a number. None if it is not known."""


@dataclass(frozen=True)
class Predictor:
    """A trained model that is ready for new data."""

    predict: Callable[[Any], Any]
    """A function from a batch of inputs to their predictions. Without `read`, the batch has the prepared rows of a
    table, as float32 of shape (rows, features), or with texts as in `Examples.x`. Otherwise, it is a list. A
    classifier returns probabilities of shape (examples, classes), and any other model returns one number for each
    example."""

    read: Callable[[Path], Iterable[NewExample]] | None = None
    """A function that yields the examples in a file or folder. It is required unless the model was trained with
    `spec.table`."""

    classes: Sequence[str] | None = None
    """The names of a classifier's classes, in the order of its outputs. The default is `TrainedModel.classes`."""

    model: Any = None
    """The model of PyTorch, Keras or scikit-learn that `metisfl model export` writes. The default is the object of
    which `predict` is a method."""

    tokenizer: Any = None
    """The tokenizer of Transformers, if the inputs are texts. `metisfl model export` writes it beside the model, and
    `metisfl.load` takes a list of strings for texts instead of paths."""


class Score(NamedTuple):
    """How well a language model predicts the answers of one conversation. The losses are sums over the tokens."""

    tokens: int
    loss: float
    base_loss: float
    """The loss of the model before it was fine-tuned."""

    is_cut: bool


@dataclass(frozen=True, kw_only=True)
class TextPredictor(Predictor):
    """A language model. Its `predict` takes a single input, and returns a text."""

    score: Callable[[Any], Score]
