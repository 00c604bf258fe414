"""Refuses a table whose model or results could show one person: by a rare word, a rare value or a whole text. Pure.

The functions raise PolicyError. They depend only on the terms, so a refusal says nothing about the site's rows.
"""

from metisfl.sites.floors import STRONG_DELTA, STRONG_EPSILON
from metisfl.spec.derived import recipe_of
from metisfl.spec.studies import read_analyses
from metisfl.spec.table import MIN_TEXTS, TextEncoding
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.privacy.site_rules import SiteRules
from metisfl_learner.terms import Terms

_STRONG_NOISE = f"an epsilon up to {STRONG_EPSILON:g} with a delta up to {STRONG_DELTA:g}"


def check_texts(rules: SiteRules, terms: Terms) -> None:
    """Check what a training learns from hashed words. `PolicyRules` checks a `minTexts` that the policy states."""
    text = terms.table_spec.text
    if text is None or text.encoding is TextEncoding.RAW or terms.evaluator:
        return
    has_floor = rules.floors.hides_rare_words and not rules.trusts_noise(terms.differential_privacy)
    if has_floor and text.min_texts_or_default < MIN_TEXTS:
        raise PolicyError(
            "table.minTexts",
            f"the model would show rare words, such as names. The federation needs table.text.minTexts {MIN_TEXTS} or "
            f"more, or noise from the learners for {_STRONG_NOISE}, unless the site's policy sets a lower "
            "table.minTexts",
        )


def check_other_values(rules: SiteRules, terms: Terms) -> None:
    """Check that the site can pool the rare values of each category with `other`, unless it may keep them.

    Pooling only makes a model's input coarser. It would falsify a target, a criterion or an analysis. With
    differential privacy, it would let one row change those of others, so the noise has to hide rare values instead.
    """
    table = terms.table_spec
    recipe = recipe_of(table)
    names = [column.name for column in recipe.table.columns if column.other is not None]
    if not (names and rules.checks_other_values):
        return

    analyses = read_analyses(terms.analyses) if terms.analyses else []
    expressions = [*recipe.formulas.values(), *recipe.criteria]
    expressions += [criterion for analysis in analyses for criterion in recipe.criteria_of(analysis.where)]
    readers = {
        "is predicted": table.outcomes,
        "an expression reads": [name for expression in expressions for name in expression.columns],
        "an analysis reads": [name for analysis in analyses for name in analysis.reads(table)],
    }
    remedy = "Declare all of its values without other, or allow it with table.otherValues: true in the site's policy"
    for use, read in readers.items():
        if name := next((name for name in names if name in read), None):
            raise PolicyError("table.otherValues", f"column {name!r}, which {use}, has other. {remedy}")
    if terms.differential_privacy is not None and not rules.trusts_noise(terms.differential_privacy):
        problem = f"column {names[0]!r} has other, whose rare values only noise for {_STRONG_NOISE} hides"
        raise PolicyError("table.otherValues", f"{problem}. {remedy}")
