"""Which total of masked metrics is opened."""

from metisfl.secure_aggregation.roster import alias_of
from metisfl_controller.rounds.evaluation.masked import choose_total
from metisfl_controller.rounds.values.evaluation import OfferedMetrics

BOTH = {"auc": 2048, "loss": 0}
NAMES = {alias_of(name): name for name in "abcd"}
FIRST = OfferedMetrics(BOTH, first_sites=frozenset(NAMES))


def choose(offered, needed="loss"):
    return choose_total(7, offered, NAMES, least=3, needed=[needed])


def test_a_site_that_joins_later_is_named_and_left_out():
    choice = choose(dict.fromkeys("abcd", FIRST) | {"e": OfferedMetrics(BOTH)})
    assert (choice.sites, choice.question.sizes, list(choice.gaps)) == (set("abcd"), BOTH, ["e"])


def test_a_metric_that_one_site_withholds_is_left_out_unless_a_criterion_needs_it():
    offered = dict.fromkeys("abc", OfferedMetrics(BOTH)) | {"d": OfferedMetrics({"loss": 0})}
    by_loss, by_auc = choose(offered), choose(offered, "auc")
    assert (by_loss.sites, by_loss.question.sizes) == (set("abcd"), {"loss": 0})
    assert "no total of auc" in by_loss.gaps[""]
    assert (by_auc.sites, by_auc.question.sizes, list(by_auc.gaps)) == (set("abc"), BOTH, ["d"])


def test_there_is_no_total_while_a_site_is_absent_even_if_another_has_joined():
    choice = choose(dict.fromkeys("abc", FIRST) | {"e": OfferedMetrics(BOTH)})
    assert (choice.question, choice.absent) == (None, {"d"})


def test_too_few_sites_have_no_total():
    assert choose(dict.fromkeys("ab", OfferedMetrics(BOTH))).question is None
