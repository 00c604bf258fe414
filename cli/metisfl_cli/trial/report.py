"""The output of `metisfl check`."""

import math
import time
from collections.abc import Callable, Generator, Iterator, Mapping
from dataclasses import replace

import numpy as np

from metisfl.differential_privacy.accountant import epsilon_of
from metisfl.differential_privacy.budget import Budget, BudgetSpentError
from metisfl.differential_privacy.shares import metrics_noise, statistics_cost, statistics_noise
from metisfl.display.formatting import size
from metisfl.host.platforms import peak_memory
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation
from metisfl.text import listed, number, plural, shortened
from metisfl.wire.layout import Buffer, Layout, is_float, numpy_dtype
from metisfl_cli.trial import extensions as trial_extensions
from metisfl_cli.trial import learner as trial
from metisfl_learner.context.devices import Placement
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.tasks.execution import PreparedLearner
from metisfl_learner.terms import Terms
from metisfl_learner.user_code.checks import LearnerError
from metisfl_learner.user_code.loading import EntrypointError

_MAX_TENSORS = 12
_MAX_LEARNERS = 5
_ROUNDING_TOLERANCE = 0.05
"""The largest relative difference between a device and the CPU that counts as rounding. Larger ones get a warning."""
_CHANCE_MARGIN = 2
"""Random numbers may change a step by so many times as much as they did in the one trial on the CPU."""


def results(
    federation: Federation, terms: Terms, parameters: Mapping[str, str], *, in_detail: bool = True
) -> Iterator[str]:
    """Try a learner, and yield each line as soon as it is known, because loading and training may take long.

    Raises ReportedError and ExtensionError.
    """
    if not federation.spec.kind.facts.has_model:
        trial.read_table(federation, terms, parameters)
        yield _row("learner", "starts without an error; this federation trains no model")
        return
    if not in_detail:
        yield from _try_further_learner(federation, terms, parameters)
        return
    layout, initial, trained, placement = yield from _try_first_learner(federation, terms, parameters)
    if federation.spec.noise.facts.secret_participants:
        yield from _learner_level_privacy_lines(federation)
    if terms.differential_privacy is not None:
        yield _row("repeatable", "no: every training has new noise")
    else:
        yield from _repeatability_lines(federation, terms, parameters, layout, initial, trained, placement)
    if not placement.on_cpu:
        yield from _cpu_comparison_lines(federation, terms, parameters, initial, placement)


def _repeatability_lines(
    federation: Federation,
    terms: Terms,
    parameters: Mapping[str, str],
    layout: Layout,
    initial: Buffer,
    trained: Buffer,
    placement: Placement,
) -> Iterator[str]:
    """Train a new instance on the same batch, and yield lines that say whether its result equals `trained`."""
    # A new instance, because a learner may keep state between tasks, or choose its data randomly when it starts.
    learner = trial.prepare(federation, terms, parameters)
    trained_again, _ = trial.trained_on_one_batch(learner, federation.spec, initial)
    del learner  # Its memory is not needed for the comparison.
    difference = trial.largest_difference(layout, trained, trained_again)
    if difference is None:
        yield _row("repeatable", "yes, bit for bit")
    elif not placement.on_cpu and trial.deviation(layout, initial, trained, trained_again) <= _ROUNDING_TOLERANCE:
        yield _row("repeatable", f"yes, except for rounding on {placement.device}")
    else:
        name, value = difference
        yield _row(
            "repeatable", f"no: the same batch in a second run changes tensor '{name}' by up to {value:.1g} more"
        )
        yield _row("", "if the data is split at random, seed the split, or a restart changes the held-out examples")


def _cpu_comparison_lines(
    federation: Federation, terms: Terms, parameters: Mapping[str, str], initial: Buffer, placement: Placement
) -> Iterator[str]:
    """Train and evaluate on the CPU too, and yield lines that say how much the results on the device differ."""
    yield _row("on the CPU", "evaluating and training the same batch, which may be slow …")
    try:
        comparison = trial.compare_with_cpu(federation, terms, parameters, initial)
    except (EntrypointError, LearnerError) as error:
        yield _row("", f"not compared: {error}")
        return
    if comparison is None:
        yield _row("", "not compared: the learner's code chooses the device itself; let it use context.device")
        return

    step = _percent(comparison.step or 0)
    metrics = _percent(comparison.metrics)
    if comparison.step is None:
        yield _row("", f"the metrics differ by up to {metrics}; no step was taken, so training is not compared")
    else:
        yield _row("", f"the step differs by {step} of its length, and the metrics by up to {metrics}")
        if comparison.chance:
            yield _row("", f"other random numbers, as for dropout, change the step by {_percent(comparison.chance)}")

    if comparison.metrics > _ROUNDING_TOLERANCE:
        yield f"warning: {placement.device} and the CPU give other metrics for the same weights"
    if (comparison.step or 0) > _ROUNDING_TOLERANCE + _CHANCE_MARGIN * comparison.chance:
        yield (
            f"warning: {placement.device} and the CPU take different steps. Half precision can cause that; check again "
            "without it"
        )


def _try_first_learner(
    federation: Federation, terms: Terms, parameters: Mapping[str, str]
) -> Generator[str, None, tuple[Layout, Buffer, Buffer, Placement]]:
    """Try a learner in detail, and yield the lines of its report.

    The generator returns the model's layout, the initial and the trained model, and the learner's placement.
    """
    learner, load_seconds = _timed(lambda: trial.prepare(federation, terms, parameters))
    trial.check_gradient_steps(federation.spec, terms, learner)
    yield from _model_lines(learner)
    if (paid := trial.first_charge(federation, terms, learner)) is not None:
        yield from _privacy_lines(federation, paid.privacy)

    initial = trial.initial_model(learner)
    metrics_before = trial.metrics_of(learner, federation.spec, initial)
    trained, report = trial.trained_on_one_batch(learner, federation.spec, initial, paid)
    # Time a second training, because the framework may compile the model in the first.
    _, second_report = trial.trained_on_one_batch(learner, federation.spec, initial, paid)
    metrics_after, evaluate_seconds = _timed(lambda: trial.metrics_of(learner, federation.spec, trained))
    yield from _metric_lines(metrics_before, metrics_after, report)
    yield from _predictor_lines(learner, trained, metrics_after)
    yield _row(
        "time",
        f"{_seconds(load_seconds)} to load, {_seconds(second_report.seconds)} to train, "
        f"{_seconds(evaluate_seconds)} to evaluate",
    )

    placement = learner.context.placement.observed()
    yield from _placement_lines(placement, learner.description.layout, script=bool(federation.spec.learner.command))
    yield from _extension_lines(federation, learner.description.layout, initial, trained, report)

    if np.array_equal(initial, trained) and placement.mixed_precision == "float16":
        yield "warning: no step was taken, as is usual until the loss scale fits; check again without float16"
    elif np.array_equal(initial, trained):
        yield "warning: train() returned the weights that it was given; it must return those of the trained model"
    # Personal layers, and a personal model in context.state, are meant to change the metrics.
    has_own_values = learner.learner.has_personal_weights or bool(learner.context.state)
    if not has_own_values and not trial.same_metrics(
        metrics_before, trial.metrics_of(learner, federation.spec, initial)
    ):
        yield (
            "warning: evaluate() returned other metrics for the same weights once the learner had trained; it must "
            "measure the weights that it is given"
        )
    return learner.description.layout, initial, trained, placement


def _try_further_learner(federation: Federation, terms: Terms, parameters: Mapping[str, str]) -> Iterator[str]:
    """Try the learner of another group, and show only what depends on its data."""
    learner = trial.prepare(federation, terms, parameters)
    trial.check_gradient_steps(federation.spec, terms, learner)
    yield from _size_lines(learner)
    initial = learner.pack("initial_weights()", learner.learner.initial_weights())
    metrics_before = trial.metrics_of(learner, federation.spec, initial)
    if terms.evaluator:
        yield from (_row(name, _metric_text(metrics_before, name)) for name in metrics_before)
        return
    paid = trial.first_charge(federation, terms, learner)
    trained, report = trial.trained_on_one_batch(learner, federation.spec, initial, paid)
    yield from _metric_lines(metrics_before, trial.metrics_of(learner, federation.spec, trained), report)


def _metric_lines(before: dict[str, float], after: dict[str, float], report: pb.TrainingReport) -> Iterator[str]:
    """Yield a line for each metric, with its values before and after the training."""
    batches = "one batch" if report.batches == 1 else f"{report.batches} batches"
    for name in before | after:
        yield _row(name, f"{_metric_text(before, name)} → {_metric_text(after, name)} after {batches}")


def _predictor_lines(learner: PreparedLearner, model: Buffer, metrics: Mapping[str, float]) -> Iterator[str]:
    """Compare the learner's predictor, if it has one, with its evaluation of `model`. A difference is a fault."""
    if learner.predictor_check is None:
        return
    comparison = learner.predictor_check.run(learner.learner, learner.description, learner.weights(model), metrics)
    if comparison.problem:
        yield _row("predictor", "differs from the learner's evaluation")
    elif comparison.subject:
        yield _row("predictor", f"agrees with the learner on {comparison.subject}")
    else:
        yield _row("predictor", "not compared; after a run, try `metisfl evaluate` on held-out examples")


def _placement_lines(placement: Placement, layout: Layout, *, script: bool) -> Iterator[str]:
    """Yield lines on the learner's device, numerical precision and peak memory."""
    yield _row("device", f"{placement.device} ({placement.name})" if placement.name else placement.device)
    dtypes = {numpy_dtype(tensor.dtype) for tensor in layout.tensors}
    float_dtypes = {dtype for dtype in dtypes if is_float(dtype)}
    precision = " and ".join(sorted(dtype.name for dtype in float_dtypes or dtypes))
    if placement.mixed_precision:
        precision += f", mixed with {placement.mixed_precision}"
    yield _row("precision", precision)

    device_peak_bytes = placement.peak_memory() if placement.peak_memory else None
    memory = size(peak_memory())
    if script:
        memory += ", without the script's processes"
    if device_peak_bytes:
        memory += f", and {size(device_peak_bytes)} on {placement.device}"
    yield _row("memory", memory)


def _size_lines(learner: PreparedLearner) -> Iterator[str]:
    """Yield lines on the learner's data, its input names and the size of its model."""
    description = learner.description
    tensors = description.layout.tensors
    training = plural(description.train_examples, "training example")
    if (persons := description.persons) is not None:
        training = f"{plural(len(persons.train), 'training person')} with {plural(persons.train.rows, 'row')}"
    yield _row("data", f"{training}, {description.test_examples} held out")
    kinds = ", ".join(f"{kind} ({names.count:,})" for kind, names in description.input_names.lists.items())
    if kinds:
        yield _row("names", f"{kinds}; a run compares them with those of the other learners")
    else:
        yield _row("names", "none, so a run cannot tell if sites order classes, columns or tokens differently")
    yield _row("model", f"{description.layout.parameters:,} parameters in {plural(len(tensors), 'tensor')}")


def _model_lines(learner: PreparedLearner) -> Iterator[str]:
    """Yield lines on the sizes of the data and the model, the first tensors, and the traffic in each round."""
    yield from _size_lines(learner)
    layout = learner.description.layout
    tensors = layout.tensors
    width = max(len(tensor.name) for tensor in tensors[:_MAX_TENSORS])
    lines = shortened((f"{tensor.name:<{width}}  {tensor}" for tensor in tensors), _MAX_TENSORS)
    yield from (_row("", line) for line in lines)

    download_bytes = sum(learner.encoder.downloads.sizes)
    upload_bytes = learner.encoder.transport.upload_bytes(layout)
    yield _row("transfer", f"{size(download_bytes)} to the learner and {size(upload_bytes)} back, each round")


def _extension_lines(
    federation: Federation, layout: Layout, initial: Buffer, trained: Buffer, report: pb.TrainingReport
) -> Iterator[str]:
    """Try the federation's custom selection and aggregation rule, if it has them, and yield a line for each."""
    spec = federation.spec
    learners = trial_extensions.learner_names(spec)
    if selection := spec.selection.custom:
        chosen = trial_extensions.try_selection(selection, learners, report.examples)
        chosen_names = listed(chosen, _MAX_LEARNERS)
        yield _row("selection", f"{selection.entrypoint} chose {len(chosen)} of {len(learners)}: {chosen_names}")
    if rule := spec.aggregation.custom:
        update_count = trial_extensions.try_rule(rule, learners, layout, initial, trained, report)
        updates = plural(update_count, "made-up update")
        yield _row("rule", f"{rule.entrypoint} worked in {trial_extensions.ROUNDS} rounds with {updates}")


def _privacy_lines(federation: Federation, plan: PrivateTraining) -> Iterator[str]:
    """Yield lines on a learner's private training: how long its budget lasts, and how much noise it adds."""
    privacy = federation.spec.differential_privacy
    assert privacy is not None
    budget = Budget(float(privacy.epsilon), float(privacy.delta))
    if federation.spec.table is not None and federation.spec.table.is_private:
        noise = statistics_noise(budget.epsilon, budget.delta)
        yield _row("statistics", f"noise multiplier {noise:.3g}, for a tenth of the budget")
        budget = replace(budget, spent=statistics_cost(budget.epsilon, budget.delta))

    affordable_rounds = budget.trainings(plan.sampling_rate, plan.noise_multiplier, plan.steps)
    duration = _budget_duration_text(budget, affordable_rounds, federation.spec.termination.max_rounds)
    unit = privacy.unit.lower()
    yield _row(
        "privacy", f"{duration} of {plural(plan.steps, 'step')}, each on {plan.sampling_rate:.1%} of the {unit}s"
    )
    yield _row("", "ε holds for one site's records; a person at several sites spends it at each")
    if plan.shared is None:
        deviation = plan.noise_multiplier * plan.clip_norm / plan.expected_batch_size
        yield _noise_row(plan.noise_multiplier, deviation, "gradient")
    yield from _noise_sharing_lines(federation, plan, budget)
    if versions := privacy.private_evaluations:
        noise = metrics_noise(budget.epsilon, budget.delta, versions)
        yield _row("metrics", f"each learner adds ± {noise:.3g} to each count, for {plural(versions, 'version')}")
    if budget.delta * plan.examples >= 1:
        yield f"warning: with {plural(plan.examples, unit)}, delta should be well below {1 / plan.examples:.1g}"


def _noise_sharing_lines(federation: Federation, plan: PrivateTraining, budget: Budget) -> Iterator[str]:
    """Yield lines that compare the noise in the sum of all learners with that of DP-SGD on their pooled examples."""
    spec = federation.spec
    learners = trial.participants(spec)
    min_contributors = spec.secure_aggregation.min_contributors if spec.secure_aggregation else learners
    shares = plan.shared.shares if plan.shared else min_contributors - 1
    if shares < 2 or any(group.aggregator for group in spec.learner_groups):
        return

    # Independent noise adds up in its variance, so the sum's deviation grows with the root of the number of learners.
    separate_factor = math.sqrt(learners)
    shared_factor = math.sqrt(learners / shares)
    if plan.shared is None:
        yield _row(
            "sharing", f"{learners} learners add {separate_factor:.3g} times the noise of training on their pooled data"
        )
        settings = f"sharedNoise, 1 colluder and minContributors {min_contributors}"
        yield _row("", f"with {settings}, they would add {shared_factor:.3g} times")
        return

    deviation = shared_factor * plan.noise_multiplier * plan.clip_norm / (learners * plan.expected_batch_size)
    yield _noise_row(plan.noise_multiplier, deviation, "gradient") + f", if all {learners} learners have this size"
    yield _row(
        "sharing", f"{learners} learners add {shared_factor:.3g} times the noise of training on their pooled data"
    )
    yield _row("", f"without sharedNoise, they would add {separate_factor:.3g} times")

    rounds = min(spec.termination.max_rounds, budget.trainings(plan.sampling_rate, plan.noise_multiplier, 1))
    unmasked_epsilon = epsilon_of(budget.spent + rounds * plan.shared.cost_without_masks, budget.delta)
    yield _row("", f"ε rests on the masks, and is {unmasked_epsilon:.3g} without them")


def _learner_level_privacy_lines(federation: Federation) -> Iterator[str]:
    """Yield lines on privacy that protects whole learners: how long the budget lasts, and the noise in an update."""
    spec = federation.spec
    privacy = spec.differential_privacy
    assert privacy is not None
    assert spec.selection.poisson is not None
    budget = Budget(float(privacy.epsilon), float(privacy.delta))
    planned_rounds = spec.termination.max_rounds
    sampling_rate = float(spec.selection.poisson.probability)
    try:
        noise_multiplier = float(
            privacy.noise_multiplier or budget.noise_for(sampling_rate, 1, planned_rounds, planned_rounds)
        )
    except BudgetSpentError:
        yield "warning: no amount of noise lets one round stay within the privacy budget; raise epsilon or delta"
        return

    expected_learners = sampling_rate * spec.total_learners
    duration = _budget_duration_text(budget, budget.trainings(sampling_rate, noise_multiplier, 1), planned_rounds)
    yield _row("privacy", f"{duration} of about {expected_learners:.3g} learners")
    deviation = noise_multiplier * float(privacy.clip_norm) / expected_learners
    yield _noise_row(noise_multiplier, deviation, "update")


def _budget_duration_text(budget: Budget, rounds: int, planned: int) -> str:
    """Return a text that says for how many of the `planned` rounds the budget lasts, if it allows `rounds`."""
    return (
        f"ε {budget.epsilon:g} with δ {budget.delta:g} lasts for {min(rounds, planned)} of {plural(planned, 'round')}"
    )


def _noise_row(multiplier: float, deviation: float, of: str) -> str:
    """Return the line that states the noise in a mean gradient or update. `of` names which of the two it is."""
    return _row(
        "",
        f"noise multiplier {multiplier:.3g}: each value of a mean {of} gets noise with a deviation of {deviation:.2g}",
    )


def _row(name: str, text: str) -> str:
    return f"  {name:<10}  {text}"


def _timed[T](call: Callable[[], T]) -> tuple[T, float]:
    """Call a function, and return its result and the seconds that it took."""
    began = time.monotonic()
    result = call()
    return result, time.monotonic() - began


def _metric_text(metrics: Mapping[str, float], name: str) -> str:
    return number(metrics[name]) if name in metrics else "undefined"


def _percent(fraction: float) -> str:
    """Format a fraction as a percentage with two significant digits."""
    rounded = float(f"{100 * fraction:.2g}")
    return f"{rounded:g} %"


def _seconds(seconds: float) -> str:
    return f"{seconds:.1f} s" if seconds >= 0.1 else f"{seconds * 1000:.2g} ms"
