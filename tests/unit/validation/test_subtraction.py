"""No small count is a sum or difference of the counts that a validation publishes.

The reader knows which pairs of values nobody has, and which combinations of site, risk and class are empty. It gets
every published share as the exact count behind it. A count is revealed if it is a linear combination of the known ones.
"""

from itertools import product

import numpy as np
import pytest
from scipy.linalg import orth
from scipy.special import expit
from sklearn.metrics import roc_auc_score

from metisfl.api.documents import ValidationDocument
from metisfl.api.statistics import StatisticsDocument
from metisfl.metrics.intervals import Interval
from metisfl.metrics.roc import histograms_of
from metisfl.metrics.validation import (
    CROSSED,
    PAIRS,
    SITES,
    SIZES,
    THRESHOLDS,
    Outcomes,
    added,
    validation_sums,
    with_merged_subgroups,
)
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.masked_validation import ValidationQuestion
from metisfl_learner.privacy.metric_details import take_details
from metisfl_learner.privacy.validation import validation_message
from metisfl_reports.publication import publication_of
from metisfl_reports.publication.validation import published_validation
from metisfl_reports.validation.building import site_rows, validation_of
from metisfl_reports.validation.subgroups import merged_by_persons, merged_by_sites

MIN_COUNT = 11
VALUES = [("sex", "f"), ("sex", "m"), ("stage", "1"), ("stage", "2"), ("stage", "3")]


def sent_by(outcomes):
    return validation_message(outcomes, MIN_COUNT, allows_cells=True, allows_sums=bool, allows_own=bool)


def validated(document, sums, values):
    grouping = merged_by_persons(merged_by_sites(values, sums[SITES], 1), sums[SIZES], MIN_COUNT)
    return validation_of(document, with_merged_subgroups(sums, grouping), values, grouping)


class Study:
    """Its rows are the `real` ones, followed by copies with each pair of values, which the reader cannot rule out."""

    def __init__(self, seed):
        random = np.random.default_rng(seed)
        size = random.integers(150, 900)
        site = random.choice(4, size, p=[0.5, 0.3, 0.15, 0.05])
        sex = random.random(size) < random.uniform(0.1, 0.5)
        stage = random.choice(3, size, p=random.dirichlet([4, 2, 1]))
        if seed % 2:  # The first stage is then nearly the same group as one sex.
            stage = np.where(sex & (random.random(size) < 0.95), 0, np.maximum(stage, 1))
        logits = random.normal(random.uniform(-2, 0), random.uniform(0.7, 3), size)
        events = random.random(size) < expit(logits)

        pairs = np.unique(np.c_[sex, stage], axis=0)
        sex, stage = np.vstack([np.c_[sex, stage], pairs.repeat(size, axis=0)]).T
        self.members = dict(zip(VALUES, [sex == 1, sex == 0, stage == 0, stage == 1, stage == 2], strict=True))
        self.site, self.logits, self.events = (np.tile(each, len(pairs) + 1) for each in (site, logits, events))
        self.predicted = self.logits > 0
        self.everyone = np.ones(len(sex), bool)
        self.real = np.arange(len(sex)) < size

    def published(self):
        members = np.transpose(list(self.members.values()))
        outcomes = Outcomes(self.events * 1, self.predicted * 1, 2, self.logits[:, None], subgroups=members)
        parts = [outcomes.rows(self.real & (self.site == site)) for site in range(4)]
        sites = {}
        for site, part in enumerate(parts):
            sent = sent_by(part)
            own = {each.name: Interval(each.value, each.lower, each.upper, each.error) for each in sent.own}
            sites[str(site)] = len(part.targets), sent.events, own
        fields = {"source": "Learners", "examples": self.real.sum(), "site_count": 4, "has_persons": False}
        document = ValidationDocument(**fields, min_count=MIN_COUNT, sites=site_rows(sites, 4))
        return published_validation(validated(document, added(list(map(validation_sums, parts))), VALUES))

    def known(self, document):
        """Yield the rows behind each count that the document gives, exactly or as a share."""
        yield self.everyone
        groups = [(document.overall, self.everyone)] if document.overall else []
        for row in document.subgroups:
            groups.append((row, np.any([self.members[row.column, value] for value in row.label.split(" or ")], axis=0)))
        for row, rows in groups:
            assert (row.examples, row.events) == (rows[self.real].sum(), self.events[rows & self.real].sum())
            yield from (rows, rows & self.events)
            if "accuracy" in row.metrics:
                yield rows & (self.events == self.predicted)
            if row.metrics.keys() & {"recall", "specificity", "precision", "f1"}:
                yield from (rows & self.predicted, rows & self.predicted & self.events)
        for point in document.net_benefits:
            above = expit(self.logits) >= point.threshold
            yield from (above, above & self.events)
        for row in document.sites:
            assert row.examples % 5 == (row.events or 0) % 5 == 0
            assert not row.metrics.keys() & {"accuracy", "recall", "specificity", "precision", "f1"}
            if row.events:  # As if rounding hid nothing.
                yield (self.site == int(row.label)) & self.events

    def small_counts(self):
        members = list(self.members.values())
        risks = expit(self.logits)
        groups = [
            self.everyone,
            *members,
            *(one & other for one, other in product(members[:2], members[2:])),
            *(self.site == site for site in range(4)),
            *((low <= risks) & (risks < high) for low, high in product((0, *THRESHOLDS), (*THRESHOLDS, 1))),
        ]
        classes = [self.events, ~self.events]
        cells = [label & answer for label in classes for answer in (self.predicted, ~self.predicted)]
        kinds = [self.everyone, *classes, *cells, self.events != self.predicted]
        return [rows for group in groups for kind in kinds if 0 < (rows := group & kind)[self.real].sum() < MIN_COUNT]


def revealed(known, counts):
    basis, counts = orth(np.array(list(known), float).T), np.array(counts, float).T
    return counts[:, np.abs(counts - basis @ (basis.T @ counts)).max(axis=0) < 1e-6].sum(axis=0).tolist()


@pytest.mark.extended
def test_subtracting_subgroups_sites_thresholds_and_totals_reveals_no_small_count():
    shown = merged = withheld = 0
    for seed in range(100):
        study = Study(seed)
        document = study.published()
        assert revealed(study.known(document), study.small_counts()) == [], seed
        shown += len(document.subgroups)
        merged += any(" or " in row.label for row in document.subgroups)
        withheld += any(not row.metrics for row in document.sites)
    assert shown > 200
    assert min(merged, withheld) > 10


def test_the_reader_finds_a_count_that_is_only_left_out():
    study = Study(0)
    others = [study.events & (study.site == site) for site in range(3)]
    hidden = study.events & (study.site == 3)
    assert revealed([study.events, *others], [hidden]) == [hidden.sum()]


def with_persons(persons, events, logits, is_male):
    members = np.transpose([~is_male, is_male])
    outcomes = Outcomes(events * 1, (logits > 0) * 1, 2, logits[:, None], persons=persons, subgroups=members)
    fields = {"source": "Learners", "examples": len(events), "site_count": 1, "has_persons": True}
    document = ValidationDocument(**fields, min_count=MIN_COUNT)
    return validated(document, validation_sums(outcomes), VALUES[:2])


@pytest.mark.parametrize(("men", "rows_with_event", "labels"), [(11, 1, ["f", "m"]), (11, 7, ["f", "m"]), (10, 7, [])])
def test_a_subgroup_needs_persons_with_an_event_however_many_rows_they_have(men, rows_with_event, labels):
    persons, visits = np.divmod(np.arange(200 * 8), 8)
    has_event = (persons < men) | (persons >= 150)
    logits = np.random.default_rng(0).normal(-2, 1, len(persons))
    document = with_persons(persons, has_event & (visits < rows_with_event), logits, persons < 100)
    assert [row.label for row in document.subgroups] == labels


def test_with_repeated_persons_a_curve_keeps_its_thresholds_and_each_bin_has_enough_persons():
    random = np.random.default_rng(0)
    persons = np.repeat(np.arange(600), random.choice([3, 5], 600))
    logits = random.normal(-2.7, 0.9, 600)[persons] + random.normal(0, 0.5, len(persons))
    events = random.random(len(persons)) < expit(logits)
    thresholds = [point.threshold for point in with_persons(persons, events, logits, persons < 300).net_benefits]
    assert len(thresholds) >= 4
    bins = np.digitize(expit(logits), thresholds)
    for index, outcome in product(range(len(thresholds) + 1), (events, ~events)):
        assert not 0 < len(set(persons[outcome & (bins == index)])) < MIN_COUNT


def test_a_publication_claims_no_higher_limit_than_its_validation_has():
    statistics = StatisticsDocument(learners=4, rows=1000, min_count=64, columns=[])
    publication = publication_of(None, statistics, validations=[Study(0).published()])
    assert publication.checks == ["Counts from 1 to 10 are hidden, or merged with others."]


@pytest.mark.parametrize(
    ("sites", "grouping"),
    [
        ([4, 3, 4, 2, 3], [[[0], [1]], [[2], [3, 4]]]),
        ([4, 4, 4, 4, 1], [[[0], [1]], [[2], [3, 4]]]),
        ([4, 1, 4, 0, 3], [[[0, 1]], [[2], [3], [4]]]),
    ],
)
def test_values_of_too_few_sites_are_merged_within_their_column(sites, grouping):
    assert merged_by_sites(VALUES, np.array(sites), least=3) == grouping


def with_men_in_first_stage(men):
    rows = np.arange(600)
    is_male = rows < 300
    stage = np.where(is_male, np.where(rows < men, 0, 1 + rows % 2), rows % 3)
    members = np.transpose([~is_male, is_male, stage == 0, stage == 1, stage == 2])
    return validation_sums(Outcomes(rows // 6 % 2, rows // 12 % 2, 2, subgroups=members))


@pytest.mark.parametrize(("men", "columns"), [(0, {"sex"}), (1, {"sex", "stage"})])
def test_a_later_column_needs_an_example_in_each_pair_of_subgroups(men, columns):
    fields = {"source": "Learners", "examples": 600, "site_count": 1, "has_persons": False, "min_count": MIN_COUNT}
    document = validated(ValidationDocument(**fields), with_men_in_first_stage(men), VALUES)
    assert {row.column for row in document.subgroups} == columns


def test_a_masked_total_does_not_show_a_pair_of_values_that_one_person_has():
    question = ValidationQuestion(1, ["site"], {CROSSED: [2, 2]}, [[[0], [1]], [[2], [3], [4]]])
    of_one, of_many = (question.read(question.answer(with_men_in_first_stage(men)))[CROSSED] for men in (1, 50))
    assert of_one.tolist() == of_many.tolist() == [[0, 1], [1, 0]]
    with pytest.raises(ValueError, match="has not offered"):
        ValidationQuestion(1, ["site"], {PAIRS: [5, 5]}).answer(with_men_in_first_stage(1))


def patients(size, events, separation):
    targets = (np.arange(size) < events) * 1
    logits = np.random.default_rng(size + events).normal(size=size) + separation * (targets - 0.5)
    return Outcomes(targets, (logits > 0) * 1, 2, logits[:, None])


@pytest.mark.parametrize(("size", "events"), [(20, 1), (52, 2), (300, 10), (30, 12), (101, 40), (102, 11), (1000, 80)])
def test_a_sites_own_auc_is_possible_with_any_number_of_events(size, events):
    rows = patients(size, events, 1)
    evaluation = pb.Evaluation(examples=size, local_baseline=[{"name": "auc", "value": 0.7123456}])
    evaluation.sums.add(name="auc", values=histograms_of(rows.targets, rows.logits[:, 0]))
    take_details(evaluation)
    (own,), (alone,) = evaluation.metrics, evaluation.local_baseline
    assert own.value == pytest.approx(roc_auc_score(rows.targets, rows.logits), abs=0.006 if events > 10 else 0.051)

    decimals = max(len(repr(each.value)) - 2 for each in (own, alone))
    for guess in range(MIN_COUNT if events >= MIN_COUNT else 1, size // 2):
        possible = np.linspace(0, 1, guess * (size - guess) + 1).round(decimals)
        assert all(np.isclose(possible, each.value, rtol=0, atol=1e-12).any() for each in (own, alone))


def test_a_sites_intervals_have_no_digits_from_which_its_events_follow():
    for each in sent_by(patients(200, 32, 1.5)).own:
        step = 10 ** np.floor(np.log10((each.upper - each.lower) / 5) + 1e-9)
        steps = np.array([each.value, each.lower, each.upper]) / step
        assert steps == pytest.approx(steps.round())
        assert each.error == float(f"{each.error:.2g}")

    perfect = [
        next(each for each in sent_by(patients(200, events, 20)).own if each.name == "auc") for events in (13, 14)
    ]
    assert perfect[0] == perfect[1]
    assert perfect[0].lower < perfect[0].value == 1
