"""Which total of masked metrics is opened."""

from metisfl.secure_aggregation.roster import alias_of
from metisfl_controller.rounds.evaluation.masked import choose_total
from metisfl_controller.rounds.values.evaluation import HeldMetrics

BOTH = {"auc": 2048, "loss": 0}
NAMES = {alias_of(name): name for name in "abcd"}
FIRST = HeldMetrics(BOTH, first_sites=frozenset(NAMES))


def choose(held, needed="loss"):
    return choose_total(7, held, NAMES, least=3, needed=[needed])


def test_a_site_that_joins_later_is_named_and_left_out():
    choice = choose(dict.fromkeys("abcd", FIRST) | {"e": HeldMetrics(BOTH)})
    assert (choice.sites, choice.question.sizes, list(choice.gaps)) == (set("abcd"), BOTH, ["e"])


def test_a_metric_that_one_site_withholds_is_left_out_unless_a_criterion_needs_it():
    held = dict.fromkeys("abc", HeldMetrics(BOTH)) | {"d": HeldMetrics({"loss": 0})}
    by_loss, by_auc = choose(held), choose(held, "auc")
    assert (by_loss.sites, by_loss.question.sizes) == (set("abcd"), {"loss": 0})
    assert "no total of auc" in by_loss.gaps[""]
    assert (by_auc.sites, by_auc.question.sizes, list(by_auc.gaps)) == (set("abc"), BOTH, ["d"])


def test_there_is_no_total_while_a_site_is_absent_even_if_another_has_joined():
    choice = choose(dict.fromkeys("abc", FIRST) | {"e": HeldMetrics(BOTH)})
    assert (choice.question, choice.absent) == (None, {"d"})


def test_too_few_sites_have_no_total():
    assert choose(dict.fromkeys("ab", HeldMetrics(BOTH))).question is None
