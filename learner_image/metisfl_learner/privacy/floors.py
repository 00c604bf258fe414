"""Enforces what an external site refuses with or without a policy (`metisfl.sites.floors`), without I/O.

A limit that the policy sets is left to `PolicyRules`. The functions named `check_…` raise PolicyError.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.sites.floors import (
    MAX_COLUMNS,
    MAX_VALUES,
    MIN_COUNT,
    STRONG_DELTA,
    STRONG_EPSILON,
    SiteLimits,
    named_data,
)
from metisfl_learner.privacy.rules import PolicyError, check_table_size
from metisfl_learner.terms import Terms, has_texts

_UNLESS_LOWERED = "unless the site's policy sets this limit"


def checks(limits: SiteLimits, terms: Terms, own_parameters: Mapping[str, str]) -> Iterator[Callable[[], None]]:
    """Yield the checks of a federation's terms, each of which raises PolicyError.

    A learner stops at the first refusal, and the review of an offer lists all of them.
    """
    if limits.has_floors:
        # What consent would not lift comes first, so that a steward does not consent in vain.
        yield partial(_check_data, limits, terms, own_parameters)
        if terms.table:
            yield partial(_check_min_count, limits, terms)
            yield partial(_check_table_size, limits, terms)
    if terms.table and (limits.has_floors or limits.policy is not None):
        # Imported only here, because other learners start faster without pydantic.
        from metisfl_learner.privacy.single_persons import check_other_values, check_texts

        yield partial(check_texts, limits, terms)
        yield partial(check_other_values, limits, terms)
    yield partial(_check_consent, limits, terms)


def allows_fine_tuning(limits: SiteLimits, terms: Terms) -> bool:
    """Return False if the learner has a text encoder, of which the site lets it train only the head."""
    if not (limits.has_floors and has_texts(terms.table)) or terms.evaluator:
        return True
    text = terms.table_spec.text
    if text is None or text.encoding != "Raw" or text.frozen_encoder:
        return True
    return bool(limits.policy and limits.policy.table and limits.policy.table.fine_tuning)


def check_fine_tuning(limits: SiteLimits, terms: Terms) -> None:
    """Check a training that can change more than a linear head."""
    if not allows_fine_tuning(limits, terms):
        raise PolicyError(
            "table.fineTuning",
            "a fine-tuned encoder can remember single texts. Train only a head, with the gradient steps of `metisfl "
            "new` or with table.text.frozenEncoder: true, or set table.fineTuning: true in the site's policy",
        )


def needs_consent(limits: SiteLimits, terms: Terms) -> bool:
    """Return whether the controller could read this learner's updates, or its sums for analyses or statistics."""
    if (terms.evaluator and not terms.analyses) or _has_masks_or_noise(limits, terms):
        return False
    if terms.encryption is None:
        return True
    # The controller must read the sums for statistics. CKKS masks them, but a swarm has no masks.
    return terms.encryption.scheme == Scheme.SWARM and terms.collects_statistics


def _has_masks_or_noise(limits: SiteLimits, terms: Terms) -> bool:
    return terms.is_masked or limits.trusts_noise(terms.differential_privacy)


def _check_consent(limits: SiteLimits, terms: Terms) -> None:
    if limits.plain_updates or not needs_consent(limits, terms):
        return
    what = "sums" if terms.analyses or terms.only_collects_statistics else "updates"
    remedy = "The study needs masks"
    if terms.encryption is not None:
        what, remedy = "column statistics", "A swarm does not hide them. The study needs table.statistics Disabled"
    problem = f"the coordinator could read this site's {what}, which can reveal single examples"
    if terms.differential_privacy is not None:
        problem += f" with an epsilon above {STRONG_EPSILON:g} or a delta above {STRONG_DELTA:g}"
    if limits.policy is None or limits.policy.plain_updates is None:
        remedy += (
            ", or the steward's consent: `metisfl join --allow-plain-updates`, the chart's allowPlainUpdates, or "
            "plainUpdates: true in the policy"
        )
    raise PolicyError("plainUpdates", f"{problem}. {remedy}")


def _check_data(limits: SiteLimits, terms: Terms, own_parameters: Mapping[str, str]) -> None:
    """Check that the federation does not choose which of the site's files is read."""
    data = named_data(terms.parameters, own_parameters)
    listed_values = (limits.policy.parameters or {}).get("data", ()) if limits.policy else ()
    if data is not None and (data not in listed_values or data == "*"):
        raise PolicyError(
            "parameters",
            f"only the site names the data that is read, and the federation sets 'data' to {data!r}. Name the site's "
            "own with `metisfl join -p data=PATH`, or in the `parameters` of the chart or of the data set in site.yaml",
        )


def _check_min_count(limits: SiteLimits, terms: Terms) -> None:
    policy = limits.policy.table if limits.policy else None
    table = terms.table_spec
    has_noise_instead = table.is_private and limits.trusts_noise(terms.differential_privacy)
    if (policy is None or policy.min_count is None) and table.min_count < MIN_COUNT and not has_noise_instead:
        problem = f"the federation has {table.min_count}, and must have {MIN_COUNT} or more, {_UNLESS_LOWERED}"
        raise PolicyError("table.minCount", problem)


def _check_table_size(limits: SiteLimits, terms: Terms) -> None:
    # Imported only here, because learners without a table start faster without pydantic.
    from metisfl.spec.derived import recipe_of

    policy = limits.policy.table if limits.policy else None
    max_columns = MAX_COLUMNS if policy is None or policy.max_columns is None else None
    max_values = MAX_VALUES if policy is None or policy.max_values is None else None
    check_table_size(recipe_of(terms.table_spec), max_columns, max_values, f", {_UNLESS_LOWERED}")


def min_training_examples(limits: SiteLimits) -> int:
    """Return the floor for the training examples behind what has neither masks nor noise, such as a training's loss."""
    return 0 if limits.plain_updates else limits.min_examples_floor


def min_rows(limits: SiteLimits, terms: Terms) -> int:
    """Return the floor for the rows behind the site's updates, or behind its sums in a study that does not train."""
    if _has_masks_or_noise(limits, terms):
        return 0
    trains = not (terms.analyses or terms.only_collects_statistics)
    return min_training_examples(limits) if trains else limits.min_examples_floor


def check_examples(limits: SiteLimits, terms: Terms, examples: int) -> None:
    """Check the number of examples behind an update."""
    if examples < (least := min_rows(limits, terms)):
        raise PolicyError(
            "minExamples",
            f"an update without masks or noise needs at least {least} training examples in its steps, "
            f"{_UNLESS_LOWERED}, or the site allows plain updates",
        )


def check_statistics(limits: SiteLimits, terms: Terms, rows: int | None) -> None:
    """Check that statistics may be sent. `rows` is None while an aggregator does not know their number."""
    if not limits.plain_updates:
        if terms.evaluator:
            raise PolicyError("plainUpdates", "an evaluator has no masks, so it sends no statistics")
        # A controller can also ask for statistics that it has called known.
        _check_consent(limits, replace(terms, statistics="", preparation=""))
    if rows is not None and rows < (least := min_rows(limits, terms)):
        problem = f"statistics without masks or noise need at least {least} training examples, {_UNLESS_LOWERED}"
        raise PolicyError("minExamples", problem)


def examples_in_steps(training: pb.Training, *, is_gradient_step: bool) -> int | None:
    """Return the most examples that the steps of a training can use, or None if it uses all of them."""
    if is_gradient_step or not training.steps:
        return None
    return training.steps * training.batch_size
