"""A learner around a loss function of JAX."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import jax
import numpy as np

from metisfl.faults import Fault
from metisfl.metrics.events import count_events
from metisfl.wire.layout import SIXTEEN_BITS
from metisfl_learner.adapters.columns import column_names
from metisfl_learner.adapters.common import ExampleMeans, class_labels, joined, keeps_optimizer, targets_of
from metisfl_learner.adapters.jax.devices import placed
from metisfl_learner.adapters.jax.evaluation import HeldOut
from metisfl_learner.adapters.jax.examples import Examples, as_arrays, count, take
from metisfl_learner.adapters.jax.loader import ModelLoader
from metisfl_learner.adapters.jax.loss import JaxLoss
from metisfl_learner.adapters.jax.pooling import Pooling
from metisfl_learner.adapters.jax.private_steps import PrivateSteps
from metisfl_learner.adapters.jax.steps import JaxSteps, Optimizer, StepSettings, TrainState, has_schedule
from metisfl_learner.adapters.jax.weights import (
    STATE,
    Tree,
    array_like,
    has_types,
    is_placed,
    load_tree,
    named_arrays,
    reseeded,
    weights_of,
    widened,
)
from metisfl_learner.adapters.kept_arrays import KeptOptimizer
from metisfl_learner.checks.ignored_settings import check_setting
from metisfl_learner.checks.training_checks import check_steps, log_unused_optimizer, note_widening
from metisfl_learner.learner import (
    Array,
    Capability,
    Evaluation,
    Learner,
    LearnerContext,
    TaskCancelled,
    TrainingResult,
    TrainingTask,
    Weights,
)
from metisfl_learner.members import declare
from metisfl_learner.pooling import pooled_names
from metisfl_learner.state.seeds import seed_generators


class JaxLearner(Learner):
    """A learner that trains JAX parameters to minimise your loss function.

    `params` holds the model's parameters, and can be any pytree. Each array is named after its path in the tree, so
    `params["dense"]["kernel"]` becomes the tensor "dense.kernel". `loss(params, *batch)` returns the mean loss of a
    batch. For a tuple batch `(x, y)`, the learner calls `loss(params, x, y)`. For a dictionary batch, it calls
    `loss(params, batch)`. If `loss` has an argument named `rng`, the learner passes a random key as `rng`, which you
    can use for dropout.

    If `optimizer` is a function such as `optax.sgd`, the learner calls it with the federation's learning rate. If
    `optimizer` is an already created optimiser such as `optax.adam(1e-3)`, it keeps its own learning rate. The
    optimiser's state is kept between rounds only if it has a schedule. `keep_optimizer` overrides that.

    `metrics(params, *batch)` returns a dictionary of metrics, each a mean over a batch of held-out examples. If you
    omit `metrics`, only the loss is reported. If a metric is a mean over something other than examples, such as tokens,
    return a pair `(mean, count)` for it, as in `{"accuracy": (token_accuracy, token_count)}`.

    `pooled_metrics`: the names of metrics that the controller computes over the examples of all sites, such as `["f1"]`
    or `["rmse"]`. To use them, also pass a function `predict`, which takes the same arguments as `metrics` and returns
    the outputs and the targets. The outputs can be regression values, boolean decisions or logits. With logits, the
    targets are class indices.

    If the model has running statistics or random keys, pass them as `state`. Both `loss` and `metrics` then take the
    arguments `(params, state, *batch)`, and `loss` must return the pair `(loss, new_state)`. The random keys in `state`
    are not sent to the controller, and differ for each round and each learner.

    Arrays in 16 bits are trained and saved in float32, unless the federation's stored model has 16 bits. Your functions
    then get them in float32, and layers with a `dtype` of their own, as in Flax, compute in mixed precision.
    `keep_bfloat16=True` keeps bfloat16, in which small steps are rounded away.

    Raises ValueError for data that cannot be trained on.
    """

    framework = "jax"
    supports = (
        Capability.PROXIMAL_TERM,
        Capability.CONTROL_VARIATES,
        Capability.PRIVATE_TRAINING,
        Capability.SHARED_NOISE,
    )

    def __init__(
        self,
        context: LearnerContext,
        params: Tree,
        loss: Callable[..., Any],
        optimizer: Optimizer,
        train: Examples,
        test: Examples,
        metrics: Callable[..., Mapping[str, Any]] | None = None,
        state: Tree = None,
        *,
        keep_optimizer: bool | None = None,
        pooled_metrics: Iterable[str] = (),
        predict: Callable[..., Any] | None = None,
        keep_bfloat16: bool = False,
    ) -> None:
        super().__init__(context)
        narrow_types = ("float16",) if keep_bfloat16 else SIXTEEN_BITS
        if context.widens_16_bits and has_types(params, narrow_types):
            note_widening(context)
            params, state = widened((params, state), narrow_types)
        self._params, self._state = placed(context, (params, state))
        self.__loader = ModelLoader(self._params, self._state)
        declare(self, "input_names", column_names(train, test))
        self._train = as_arrays(train)
        self.__test = test = as_arrays(test)
        context.person_ids.note_inputs(_first_array(self._train), _first_array(test))

        pooling = Pooling(pooled_names(pooled_metrics, private=context.private_metrics), predict)
        self._held_out = HeldOut(test, JaxLoss(loss), metrics, pooling)
        self.train_examples = count("train", self._train)
        self.test_examples = self._held_out.count
        if self.train_examples == 0 and not context.evaluator:
            raise ValueError("there are no training examples")
        self.not_trainable = list(named_arrays(self._state, STATE))

        self._steps = JaxSteps(self._params, JaxLoss(loss), optimizer)
        self._has_own_rate = not callable(optimizer)
        # Compiled once for all rounds, and once more for a last batch that is smaller.
        self._step = jax.jit(self._steps.step)
        self._private_steps = PrivateSteps(self._steps, self._train)
        start = jax.eval_shape(lambda: self._steps.start(self._params, None, learning_rate=0.0))
        is_kept = keeps_optimizer(keep_optimizer, has_schedule(start.optimizer_state))
        self._kept_optimizer = KeptOptimizer(context, np.asarray, _is_finite) if is_kept else None
        self.__weight_copies: list[int] | None = None
        self._batch_size: int | None = None

    def initial_weights(self) -> Weights:
        return weights_of(self._params, self._state)

    def example_sets(self) -> tuple[Any, Any]:
        return self._train, self.__test

    def _pool_examples(self, parts: Sequence[Any]) -> None:
        self._train = joined(parts)
        self.train_examples = count("train", self._train)

    def train_labels(self) -> Any:
        return class_labels(self._train[-1]) if isinstance(self._train, tuple) else None

    def check_one_batch(self) -> None:
        if self.train_examples and not self.context.evaluator:
            self._check_training()
        if self.test_examples:
            self._check_evaluation()

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        seed = seed_generators(self.context, task.seed)
        self._batch_size = task.batch_size
        current = self.__initial_train_state(weights, task, seed)

        # With shared noise, the learner takes no step. It only submits the clipped gradients of one batch.
        if task.privacy is not None and task.privacy.is_shared:
            if not self._steps.is_plain_sgd:
                log_unused_optimizer()
            (rows,) = task.batches(self.train_examples)
            clipped_sum = self._private_steps.clipped_sum(current, rows, task.privacy)
            task.privacy.submit(named_arrays(clipped_sum))
            return TrainingResult(weights, self.train_examples)

        if self._has_own_rate:
            check_setting(self.context, task, "learning_rate", "the optimizer was created with its own")
        settings = StepSettings(
            key=jax.random.key(seed),
            learning_rate=task.learning_rate,
            proximal_mu=task.proximal_mu,
            anchor=current.params if task.proximal_mu else None,
            correction=None if task.correction is None else load_tree(self._params, task.correction),
        )

        means = ExampleMeans()
        try:
            for number, rows in enumerate(task.batches(self.train_examples)):
                if task.privacy is not None:
                    current = self._private_steps.step(current, rows, settings, task.privacy)
                    continue
                current, loss = self._step(current, take(self._train, rows), number, settings)
                # Add up losses in at least float32, because a sum in half precision would soon stop growing.
                means.add({"train_loss": loss.astype(np.promote_types(loss.dtype, np.float32))}, len(rows))
        except TaskCancelled:
            if self._kept_optimizer is not None:
                _, arrays = _kind_and_arrays(current.optimizer_state)
                self._kept_optimizer.save_cancelled(arrays, self.__copied_weights(current.params, task))
            raise

        if self._kept_optimizer is not None:
            copied = self.__copied_weights(current.params, task)
            self._kept_optimizer.save(*_kind_and_arrays(current.optimizer_state), copied)
        trained = weights_of(self._steps.in_model_dtypes(current.params), current.state)
        check_steps(self, task, weights, trained)
        return TrainingResult(trained, self.train_examples, metrics=means.result())

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        self._batch_size = task.batch_size
        return self.evaluate(weights)

    def evaluate(self, weights: Weights) -> Evaluation:
        params, state = self.__loader.for_evaluation(weights)
        return self._held_out.evaluate(params, state, self._batch_size, self.context)

    def _count_events(self) -> float | None:
        return count_events(jax.tree.leaves(targets_of(self.__test)))

    def __initial_train_state(self, weights: Weights, task: TrainingTask, seed: int) -> TrainState:
        """Return the state before a task's first step: the received weights, and a new or restored optimiser."""
        params, state = self.__loader.for_training(weights)
        start = self._steps.start(params, reseeded(state, seed), task.learning_rate)
        if self._kept_optimizer is None:
            return start
        copied = self.__copied_weights(params, task)
        saved_arrays = iter(self._kept_optimizer.load(*_kind_and_arrays(start.optimizer_state), copied))

        def restored_leaf(path: Any, new_leaf: Any) -> Any:
            values = next(saved_arrays)
            # optax.inject_hyperparams has the learning rate in its state, and the user may have changed it.
            if jax.tree_util.GetAttrKey("hyperparams") in path:
                return new_leaf
            if isinstance(values, jax.Array):  # It has stayed on its devices, and needs no copy.
                return jax.device_put(values, new_leaf.sharding) if is_placed(new_leaf) else values
            return array_like(new_leaf, values)

        return start._replace(optimizer_state=jax.tree_util.tree_map_with_path(restored_leaf, start.optimizer_state))

    def __copied_weights(self, params: Tree, task: TrainingTask) -> dict[int, Array]:
        """Map the position of each copy of a parameter in the optimiser's state to the value of that parameter."""
        if self.__weight_copies is None:
            self.__weight_copies = self._steps.weight_copies(params, task.learning_rate)
        if not self.__weight_copies:
            return {}
        leaves = jax.tree.leaves(self._steps.start(params, None, task.learning_rate).optimizer_state)
        return {position: np.asarray(leaves[position]) for position in self.__weight_copies}

    def _check_training(self) -> None:
        """Try a step, for which only shapes are computed, and stop at settings that will not work."""
        start = self._steps.start(self._params, self._state, learning_rate=0.0)
        two_examples = take(self._train, slice(2))
        settings = StepSettings(key=jax.random.key(0), learning_rate=0.0)
        jax.eval_shape(self._steps.step, start, two_examples, 0, settings)

        if self.context.private_training:
            self._private_steps.check(start)
        if isinstance(self._params, Mapping) and "batch_stats" in self._params:
            self.context.stop_unless_accepted(
                Fault.STATISTICS_IN_PARAMETERS,
                "`params` contains batch_stats, so training does not update them as running statistics; pass them as "
                "`state`",
            )

    def _check_evaluation(self) -> None:
        """Try the metrics, and warn if the held-out loss would be computed in training mode."""
        self._held_out.check(self._params, self._state)
        # A subclass may measure in its own way.
        uses_default_evaluate = type(self).evaluate is JaxLearner.evaluate
        if uses_default_evaluate and self._held_out.is_in_training_mode(self._params, self._state):
            self.context.warn(
                "EvaluatedInTrainingMode",
                "the held-out loss is that of the training's loss function, with its dropout or batch statistics; pass "
                "`metrics`, a function that runs the model in evaluation mode",
            )


def _first_array(examples: Examples) -> Any:
    return next(iter(jax.tree.leaves(examples)), None)


def _kind_and_arrays(optimizer_state: Tree) -> tuple[str, list[Any]]:
    """Return a text that identifies the kind of optimiser, and its arrays. The text has their paths, such as
    [0].mu["kernel"]."""
    leaves = jax.tree_util.tree_leaves_with_path(optimizer_state)
    kind = " ".join(jax.tree_util.keystr(path) for path, _ in leaves)
    # Single numbers go through NumPy, so that they have the same types as after a restart.
    arrays = [leaf if np.ndim(leaf) else np.asarray(leaf) for _, leaf in leaves]
    return kind, arrays


def _is_finite(array: Any) -> bool:
    return bool(jax.numpy.isfinite(array).all())
