"""Enforces what an external site refuses with or without a policy (`metisfl.sites.floors`), without I/O.

A limit that the policy sets is left to `PolicyRules`. The functions named `check_…` raise PolicyError.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.sites.floors import STRONG_DELTA, STRONG_EPSILON, named_data
from metisfl.sites.language_models import REPEATS_TEXTS, has_language_model
from metisfl_learner.model_statistics import ModelStatistics
from metisfl_learner.privacy.rules import PolicyError, check_table_size
from metisfl_learner.privacy.site_rules import SiteRules
from metisfl_learner.terms import Terms, has_texts

_UNLESS_LOWERED = "unless the site's policy sets this limit"


def check_terms(rules: SiteRules, terms: Terms) -> None:
    """Check a federation's terms, and stop at the first refusal."""
    for check in checks(rules, terms):
        check()


def checks(rules: SiteRules, terms: Terms) -> Iterator[Callable[[], None]]:
    """Yield the checks of a federation's terms, each of which raises PolicyError. The review of an offer lists all
    refusals."""
    if rules.has_floors:
        # What consent would not lift comes first, so that a steward does not consent in vain.
        yield partial(_check_data, rules, terms)
        if terms.table:
            yield partial(_check_min_count, rules, terms)
            yield partial(_check_table_size, rules, terms)
    if terms.table and (rules.has_floors or rules.checks_other_values):
        # Imported only here, because other learners start faster without pydantic.
        from metisfl_learner.privacy.single_persons import check_other_values, check_texts

        yield partial(check_texts, rules, terms)
        yield partial(check_other_values, rules, terms)
    yield partial(_check_language_model, rules, terms)
    yield partial(_check_person_of_texts, rules, terms)
    yield partial(_check_consent, rules, terms)


def _check_language_model(rules: SiteRules, terms: Terms) -> None:
    if not rules.language_models and has_language_model({*terms.parameters, *rules.policy.own_parameters}):
        problem = "the site would download a language model" if terms.evaluator else REPEATS_TEXTS
        raise PolicyError("languageModels", f"{problem}. To take part, set languageModels: true in the site's policy")


def _check_person_of_texts(rules: SiteRules, terms: Terms) -> None:
    """Check that the study names the person of each text. Otherwise, the texts of one person can pass every floor."""
    if not rules.texts_need_person or terms.evaluator:
        return
    parameters = {*terms.parameters, *rules.policy.own_parameters}
    if has_language_model(parameters) and "person" not in parameters:
        remedy = "Name the key that identifies the person of a conversation in the parameter person"
    elif has_texts(terms.table) and not (terms.table_spec.person or terms.protects_persons):
        remedy = "The study must name the column that identifies the person in table.person"
    else:
        return
    raise PolicyError(
        "unrelatedTexts",
        f"the study names no person, so several texts about one person would count as those of many. {remedy}. If the "
        "texts are about different persons, or about nobody, set unrelatedTexts: true in the site's policy",
    )


def allows_fine_tuning(rules: SiteRules, terms: Terms) -> bool:
    """Return False if the learner has a text encoder, of which the site lets it train only the head."""
    if rules.fine_tuning or terms.evaluator or not has_texts(terms.table):
        return True
    text = terms.table_spec.text
    return text is None or text.encoding != "Raw" or bool(text.frozen_encoder)


def check_fine_tuning(rules: SiteRules, terms: Terms) -> None:
    """Check a training that can change more than a linear head."""
    if not allows_fine_tuning(rules, terms):
        raise PolicyError(
            "table.fineTuning",
            "a fine-tuned encoder can remember single texts. Train only a head, with the gradient steps of `metisfl "
            "new` or with table.text.frozenEncoder: true, or set table.fineTuning: true in the site's policy",
        )


def check_model_statistics(rules: SiteRules, statistics: ModelStatistics) -> None:
    """Check an initial model that has statistics of the site's own examples."""
    if rules.model_statistics or statistics.may_be_public:
        return
    remedy = "masks, with which all sites fit them together" if statistics.averaged else "values from no site's data"
    raise PolicyError(
        "modelStatistics",
        f"{statistics.what} describe this site's examples, and would reach all sites with the initial model. The study "
        f"needs {remedy}, or spec.initialModel, or the steward's consent: `metisfl join --allow-model-statistics`, or "
        "modelStatistics: true in the policy",
    )


def needs_consent(rules: SiteRules, terms: Terms) -> bool:
    """Return whether the controller could read this learner's updates, or its sums for analyses or statistics."""
    if (terms.evaluator and not terms.analyses) or _has_masks_or_noise(rules, terms):
        return False
    if terms.encryption is None:
        return True
    # The controller must read the sums for statistics. CKKS masks them, but a swarm has no masks.
    return terms.encryption.scheme == Scheme.SWARM and terms.collects_statistics


def _has_masks_or_noise(rules: SiteRules, terms: Terms) -> bool:
    return terms.is_masked or rules.trusts_noise(terms.differential_privacy)


def _check_consent(rules: SiteRules, terms: Terms) -> None:
    if rules.plain_updates or not needs_consent(rules, terms):
        return
    what = "sums" if terms.analyses or terms.only_collects_statistics else "updates"
    remedy = "The study needs masks"
    if terms.encryption is not None:
        what, remedy = "column statistics", "A swarm does not hide them. The study needs table.statistics Disabled"
    problem = f"the coordinator could read this site's {what}, which can reveal single examples"
    if terms.differential_privacy is not None:
        problem += f" with an epsilon above {STRONG_EPSILON:g} or a delta above {STRONG_DELTA:g}"
    if rules.policy.spec.plain_updates is None:  # Otherwise, the policy rules consent out.
        remedy += (
            ", or the steward's consent: `metisfl join --allow-plain-updates`, the chart's allowPlainUpdates, or "
            "plainUpdates: true in the policy"
        )
    raise PolicyError("plainUpdates", f"{problem}. {remedy}")


def _check_data(rules: SiteRules, terms: Terms) -> None:
    """Check that the federation does not choose which of the site's files is read."""
    data = named_data(terms.parameters, rules.policy.own_parameters)
    listed_values = (rules.policy.spec.parameters or {}).get("data", ())
    if data is not None and (data not in listed_values or data == "*"):
        raise PolicyError(
            "parameters",
            f"only the site names the data that is read, and the federation sets 'data' to {data!r}. Name the site's "
            "own with `metisfl join -p data=PATH`, or in the `parameters` of the chart or of the data set in site.yaml",
        )


def _check_min_count(rules: SiteRules, terms: Terms) -> None:
    table = terms.table_spec
    least = rules.floors.min_count
    has_noise_instead = table.is_private and rules.trusts_noise(terms.differential_privacy)
    if table.min_count < least and not has_noise_instead:
        problem = f"the federation has {table.min_count}, and must have {least} or more, {_UNLESS_LOWERED}"
        raise PolicyError("table.minCount", problem)


def _check_table_size(rules: SiteRules, terms: Terms) -> None:
    # Imported only here, because learners without a table start faster without pydantic.
    from metisfl.spec.derived import recipe_of

    floors = rules.floors
    check_table_size(recipe_of(terms.table_spec), floors.max_columns, floors.max_values, f", {_UNLESS_LOWERED}")


def min_training_examples(rules: SiteRules) -> int:
    """Return the floor for the training examples behind what has neither masks nor noise, such as a training's loss."""
    return 0 if rules.plain_updates else rules.floors.min_examples


def min_rows(rules: SiteRules, terms: Terms) -> int:
    """Return the floor for the rows behind the site's updates, or behind its sums in a study that does not train."""
    if _has_masks_or_noise(rules, terms):
        return 0
    trains = not (terms.analyses or terms.only_collects_statistics)
    return min_training_examples(rules) if trains else rules.floors.min_examples


def check_examples(rules: SiteRules, terms: Terms, examples: int) -> None:
    """Check the number of examples behind an update."""
    if examples < (least := min_rows(rules, terms)):
        raise PolicyError(
            "minExamples",
            f"an update without masks or noise needs at least {least} training examples in its steps, "
            f"of as many persons, {_UNLESS_LOWERED}, or the site allows plain updates",
        )


def check_statistics(rules: SiteRules, terms: Terms, rows: int | None) -> None:
    """Check that statistics may be sent. `rows` is None while an aggregator does not know their number."""
    if not rules.plain_updates:
        if terms.evaluator:
            raise PolicyError("plainUpdates", "an evaluator has no masks, so it sends no statistics")
        # A controller can also ask for statistics that it has called known.
        _check_consent(rules, replace(terms, statistics="", preparation=""))
    if rows is not None and rows < (least := min_rows(rules, terms)):
        problem = f"statistics without masks or noise need at least {least} training examples, of as many persons"
        raise PolicyError("minExamples", f"{problem}, {_UNLESS_LOWERED}")


def examples_in_steps(training: pb.Training, *, is_gradient_step: bool) -> int | None:
    """Return the most examples that the steps of a training can use, or None if it uses all of them."""
    if is_gradient_step or not training.steps:
        return None
    return training.steps * training.batch_size
