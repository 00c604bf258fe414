"""No small count is a sum or difference of the counts that a validation publishes.

The reader knows which combinations of site, subgroups, risk and class are empty, and gets every published share as the
exact count behind it. A count is revealed if it is a linear combination of the known ones.
"""

from itertools import product

import numpy as np
import pytest
from scipy.linalg import orth
from scipy.special import expit

from metisfl.api.documents import ValidationDocument
from metisfl.api.statistics import StatisticsDocument
from metisfl.metrics.intervals import Interval
from metisfl.metrics.validation import THRESHOLDS, Outcomes, added, validation_sums
from metisfl.sites.floors import SiteLimits
from metisfl_learner.privacy.validation import validation_message
from metisfl_reports.publication import publication_of
from metisfl_reports.publication.validation import published_validation
from metisfl_reports.validation.building import site_rows, validation_of
from metisfl_reports.validation.subgroups import merged_by_sites

MIN_COUNT = 11
VALUES = [("sex", "f"), ("sex", "m"), ("stage", "1"), ("stage", "2"), ("stage", "3")]


class Study:
    def __init__(self, seed):
        random = np.random.default_rng(seed)
        size = random.integers(150, 900)
        self.site = random.choice(4, size, p=[0.5, 0.3, 0.15, 0.05])
        sex = random.random(size) < random.uniform(0.1, 0.5)
        stage = random.choice(3, size, p=random.dirichlet([4, 2, 1]))
        if seed % 2:  # The first stage is then nearly the same group as one sex.
            stage = np.where(sex & (random.random(size) < 0.95), 0, np.maximum(stage, 1))
        self.members = dict(zip(VALUES, [sex, ~sex, stage == 0, stage == 1, stage == 2], strict=True))
        self.logits = random.normal(random.uniform(-2, 0), random.uniform(0.7, 3), size)
        self.events = random.random(size) < expit(self.logits)
        self.predicted = self.logits > 0
        self.everyone = np.ones(size, bool)

    def published(self):
        members = np.transpose(list(self.members.values()))
        outcomes = Outcomes(self.events * 1, self.predicted * 1, 2, self.logits[:, None], subgroups=members)
        parts = [outcomes.rows(self.site == site) for site in range(4)]
        sites = {}
        for site, part in enumerate(parts):
            sent = validation_message(part, SiteLimits(), MIN_COUNT, allows_sums=bool, allows_own=bool)
            own = {each.name: Interval(each.value, each.lower, each.upper, each.error) for each in sent.own}
            sites[str(site)] = len(part.targets), sent.events, own
        fields = {"source": "Learners", "examples": len(self.site), "site_count": 4, "has_persons": False}
        document = ValidationDocument(**fields, min_count=MIN_COUNT, sites=site_rows(sites, 4))
        groups = [[index] for index in range(len(VALUES))]
        total = added(list(map(validation_sums, parts)))
        return published_validation(validation_of(document, total, VALUES, groups))

    def known(self, document):
        """Yield the rows behind each count that the document gives, exactly or as a share."""
        yield self.everyone
        groups = [(document.overall, self.everyone)] if document.overall else []
        for row in document.subgroups:
            groups.append((row, np.any([self.members[row.column, value] for value in row.label.split(" or ")], axis=0)))
        for row, rows in groups:
            assert (row.examples, row.events) == (rows.sum(), self.events[rows].sum())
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
        return [rows for group in groups for kind in kinds if 0 < (rows := group & kind).sum() < MIN_COUNT]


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
    return validation_of(document, validation_sums(outcomes), VALUES[:2], [[0], [1]])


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


def test_values_of_too_few_sites_are_merged_within_their_column():
    assert merged_by_sites(VALUES, [4, 3, 4, 2, 3], least=3) == [[0], [1], [2], [3, 4]]
    assert merged_by_sites(VALUES, [4, 4, 4, 4, 1], least=3) == [[0], [1], [2], [3, 4]]
    assert merged_by_sites(VALUES, [4, 1, 4, 0, 3], least=3) == [[0, 1], [2], [3], [4]]
