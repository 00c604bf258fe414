"""The model, data and metrics of the suite's learners, as pure functions that the oracle uses, too."""

import math
import zlib
from collections.abc import Mapping

import ml_dtypes  # noqa: F401 - registers the dtype "bfloat16"
import numpy as np

from tests.combinations.plan import EVALUATOR, SPECIAL, Plan, member_of

SIZE = 128
ZEROS = 16
"""The first values are zero in every model and update. So an upload repeats a value unless it is masked."""


def _vector(key: str) -> np.ndarray:
    values = np.random.default_rng(zlib.crc32(key.encode())).uniform(-1, 1, SIZE)
    values[:ZEROS] = 0
    return values


def tensors(plan: Plan, values: np.ndarray) -> dict[str, np.ndarray]:
    weight, bias = np.split(values.astype(plan.row["dtype"]), 2)
    named = {"weight": weight.reshape(8, 8), "bias": bias}
    return named | ({"head": named["weight"]} if plan.has("tied") else {})


def flat(named: Mapping[str, np.ndarray]) -> np.ndarray:
    return np.concatenate([named["weight"].ravel(), named["bias"]]).astype(np.float64)


def initial(plan: Plan, *, from_file: bool) -> dict[str, np.ndarray]:
    return tensors(plan, _vector(f"initial {from_file}"))


def frozen(plan: Plan, *, from_file: bool) -> dict[str, np.ndarray]:
    return {"base": _vector(f"frozen {from_file}").astype(plan.row["dtype"])} if plan.has("frozen") else {}


def complete(plan: Plan, values: np.ndarray) -> dict[str, np.ndarray]:
    """All tensors of the federation's model with these trainable values."""
    return tensors(plan, values) | frozen(plan, from_file=plan.has("initial_model"))


def differing(found: Mapping[str, np.ndarray], expected: Mapping[str, np.ndarray]) -> list[str]:
    """Names of the tensors that are not in both with the same dtype and values."""
    both = found.keys() & expected.keys()
    same = {name for name in both if found[name].dtype == expected[name].dtype}
    return sorted({*found, *expected} - {name for name in same if np.array_equal(found[name], expected[name])})


def trained(learner: str, round_: int, values: np.ndarray) -> np.ndarray:
    """A step towards a point that differs for each learner and round. Its norm is about the factors' clipNorm."""
    return values + 0.6 * (_vector(f"{learner} {round_}") - values)


def train_examples(plan: Plan, learner: str) -> int:
    """Each subset of a group has another sum, so an aggregator's report tells who contributed."""
    member = member_of(learner)
    return (7, 3, 5, 6)[plan.learners_of(member).index(learner)] * (1 + plan.members.index(member))


def held_out_examples(plan: Plan, learner: str) -> int:
    """Powers of two, so the examples of a mean tell who is in it. An external site needs 11 to send its metrics."""
    return 16 * 2 ** [*plan.learners, EVALUATOR].index(learner)


def batches(plan: Plan, learner: str) -> int:
    return (5, 2, 3)[plan.learners.index(learner) % 3]


def metrics(plan: Plan, learner: str, values: np.ndarray, prefix: str = "") -> dict[str, float]:
    """b-0 has the highest loss, so PowerOfChoice always selects it."""
    data = _vector(learner)
    undefined = plan.has("undefined_metric") and learner == plan.learners[-1]
    return {
        f"{prefix}loss": float(np.mean((values - data) ** 2)) + 10 * (member_of(learner) == SPECIAL),
        f"{prefix}score": math.nan if undefined else float(values @ data),
    }


def predictions(plan: Plan, learner: str, values: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Targets and predictions for pooled metrics. Their signs are the classes."""
    rows = slice(ZEROS, ZEROS + 5 + 3 * [*plan.learners, EVALUATOR].index(learner))
    return _vector(learner)[rows], values[rows]


def survival(targets: np.ndarray, predicted: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Times with events, and risks. Only signs of predictions count, because rounding would change their order."""
    return np.column_stack([targets, np.ones(len(targets))]), 1.0 * (predicted > 0)


def decisions(plan: Plan, learner: str, values: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """For private metrics: the class of each held-out example, and the predicted one."""
    targets, predicted = (
        np.resize(each > 0, held_out_examples(plan, learner)) for each in predictions(plan, learner, values)
    )
    return targets, predicted


def column(learner: str) -> np.ndarray:
    """The numbers in a learner's table."""
    return 1000 + 50 * _vector(f"table {learner}")[ZEROS:]
