"""How often the 95 % intervals of a validation cover the truth, in simulated studies.

    python -m benchmarks.experiments.coverage [--studies 1000]

Each study draws held-out persons at five unequal sites, adds up the sites' sums, and estimates as the controller does.
The truth is computed from two million examples with NumPy and scikit-learn.
"""

import argparse
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

import numpy as np
from numpy.typing import NDArray
from scipy.special import expit, logit, ndtr, ndtri
from sklearn import metrics
from sklearn.linear_model import LogisticRegression

from metisfl.api.documents import Estimate
from metisfl.metrics.intervals import Estimator
from metisfl.metrics.paired import differences, pseudo_values
from metisfl.metrics.validation import Outcomes, added, validation_sums
from metisfl_reports.validation.left_out import pooled

Floats = NDArray[np.float64]

SHARES = (0.5, 0.25, 0.13, 0.08, 0.04)
SHIFTS = np.array([-0.3, 0.0, 0.3, 0.6, 0.9])
"""Each site's share of the persons, and how much higher its log-odds are."""

EVENT_RATE = 0.24
POPULATION = 2_000_000


class Tally:
    """The intervals of one scenario, by metric."""

    def __init__(self) -> None:
        self._found: dict[str, list[tuple[bool, float]]] = defaultdict(list)

    def add(self, name: str, lower: float, upper: float, truth: float) -> None:
        self._found[name].append((lower <= truth <= upper, upper - lower))

    def __str__(self) -> str:
        return "; ".join(
            f"{name} {100 * np.mean([hit for hit, _ in found]):.1f} % ({np.median([width for _, width in found]):.2f})"
            for name, found in self._found.items()
        )


def draw(random: np.random.Generator, persons: int, *, repeated: bool) -> tuple[Any, Any, Floats, Floats]:
    """Return each row's site and person, and two standard normal numbers, half of whose variance a person shares."""
    owners = np.repeat(np.arange(persons), random.integers(1, 6, persons) if repeated else 1)
    sites = random.choice(len(SHARES), persons, p=SHARES)[owners]
    signal, luck = (random.normal(size=(2, persons))[:, owners] + random.normal(size=(2, len(owners)))) / np.sqrt(2)
    return sites, owners, signal, luck


def binary(random: np.random.Generator, persons: int, *, repeated: bool) -> tuple[Any, Outcomes]:
    """A model that ignores the site, and is a little too confident."""
    sites, owners, signal, luck = draw(random, persons, repeated=repeated)
    targets = (ndtr(luck) < expit(-1.5 + 1.3 * signal + SHIFTS[sites])).astype(np.int64)
    logits = -1.3 + 1.5 * signal
    return sites, Outcomes(targets, (logits > 0).astype(np.int64), 2, logits[:, None], persons=owners)


def three_classes(random: np.random.Generator, persons: int, *, repeated: bool) -> tuple[Any, Outcomes]:
    sites, owners, signal, luck = draw(random, persons, repeated=repeated)
    scores = np.outer(signal, [-1.2, 0, 1.2]) + np.array([0, 0.4, 0])
    risks = np.exp(scores) / np.exp(scores).sum(axis=1, keepdims=True)
    targets = (ndtr(luck + SHIFTS[sites] / 2)[:, None] > risks.cumsum(axis=1)[:, :2]).sum(axis=1)
    return sites, Outcomes(targets, risks.argmax(axis=1), 3, logit(risks), persons=owners)


def regression(random: np.random.Generator, persons: int, *, repeated: bool) -> tuple[Any, Outcomes]:
    sites, owners, signal, luck = draw(random, persons, repeated=repeated)
    return sites, Outcomes(50 + 10 * signal + 8 * luck + 5 * SHIFTS[sites], 50 + 10 * signal, persons=owners)


def truth_of(outcomes: Outcomes) -> dict[str, float]:
    y, predicted = outcomes.targets, outcomes.predicted
    if outcomes.logits is None:
        errors = y - predicted
        return {"rmse": np.sqrt(np.mean(errors**2)), "mae": np.abs(errors).mean(), "r2": metrics.r2_score(y, predicted)}
    average = "binary" if outcomes.classes == 2 else "macro"
    precision, recall, f1, _ = metrics.precision_recall_fscore_support(y, predicted, average=average)
    columns = zip(outcomes.columns, outcomes.logits.T, strict=True)
    auc = np.mean([metrics.roc_auc_score(y == label, scores) for label, scores in columns])
    truth = {"auc": auc, "accuracy": np.mean(y == predicted), "recall": recall, "precision": precision, "f1": f1}
    if outcomes.classes > 2:
        return truth
    risks = expit(outcomes.logits[:, 0])
    return truth | {
        "specificity": np.mean(predicted[y == 0] == 0),
        "calibration_slope": LogisticRegression(alpha=0, tol=1e-8).fit(outcomes.logits, y).coef_[0, 0],
        "observed_expected": y.sum() / risks.sum(),
        "log_loss": metrics.log_loss(y, risks),
    }


def federated(sites: Any, outcomes: Outcomes) -> Estimator:
    return Estimator(added([validation_sums(outcomes.rows(sites == site)) for site in np.unique(sites)]))


def overall(random: np.random.Generator, studies: int) -> Iterator[str]:
    """The size is the expected number of events, of persons with the rarest class, or of persons in a regression."""
    for model, sizes, rate in (
        (binary, (12, 30, 100), EVENT_RATE),
        (three_classes, (30,), 0.25),
        (regression, (30, 100), 1),
    ):
        truth = truth_of(model(random, POPULATION, repeated=False)[1])
        for size in sizes:
            for repeated in (False, True):
                tally = Tally()
                # With repeated persons, a binary study has as many events in a third of the persons.
                persons = round(size / rate / (3 if repeated and model is binary else 1))
                for _ in range(studies):
                    intervals = federated(*model(random, persons, repeated=repeated)).intervals()
                    for name in (name for name in truth if name in intervals):
                        tally.add(name, intervals[name].lower, intervals[name].upper, truth[name])
                yield f"{model.__name__}, size {size}, {'repeated persons' if repeated else 'single rows'}: {tally}"


def blurred(random: np.random.Generator, outcomes: Outcomes, noise: float) -> Outcomes:
    """Return the predictions of a worse model."""
    assert outcomes.logits is not None
    logits = outcomes.logits + noise * random.normal(size=outcomes.logits.shape)
    return Outcomes(outcomes.targets, (logits[:, 0] > 0).astype(np.int64), 2, logits, persons=outcomes.persons)


def gains(random: np.random.Generator, studies: int) -> Iterator[str]:
    everyone = binary(random, POPULATION, repeated=False)[1]
    together, alone = truth_of(everyone), truth_of(blurred(random, everyone, 1))
    for repeated in (False, True):
        tally = Tally()
        for _ in range(studies):
            outcomes = binary(random, round(30 / EVENT_RATE / (3 if repeated else 1)), repeated=repeated)[1]
            found = differences(pseudo_values(outcomes), pseudo_values(blurred(random, outcomes, 1)), outcomes.persons)
            for name, gain in found.items():
                tally.add(name, gain.lower, gain.upper, together[name] - alone[name])
        yield f"paired gain, size 30, {'repeated persons' if repeated else 'single rows'}: {tally}"


def best_version(random: np.random.Generator, studies: int) -> Iterator[str]:
    """Twenty equally good versions differ by noise. One is chosen by its loss or its AUC on the same examples."""
    truth = truth_of(blurred(random, binary(random, POPULATION, repeated=False)[1], 0.3))["auc"]
    for events in (30, 100):
        tally = Tally()
        for _ in range(studies):
            outcomes = binary(random, round(events / EVENT_RATE), repeated=False)[1]
            versions = [blurred(random, outcomes, 0.3) for _ in range(20)]
            chosen = {
                "not chosen": versions[-1],
                "chosen by loss": min(versions, key=lambda each: each.log_losses.mean()),
                "chosen by auc": max(versions, key=lambda each: pseudo_values(each)["auc"].mean()),
            }
            for how, version in chosen.items():
                auc = Estimator(validation_sums(version)).intervals()["auc"]
                tally.add(how, auc.lower, auc.upper, truth)
        yield f"auc of one of 20 versions, size {events}: {tally}"


def left_out(random: np.random.Generator, studies: int) -> Iterator[str]:
    """The sites' true AUCs vary around 0.8 on the logit scale. They have from 30 to 150 events."""
    for sites in (3, 5, 10):
        for spread in (0.1, 0.3):
            tally = Tally()
            for _ in range(studies):
                new_auc, *aucs = expit(logit(0.8) + spread * random.normal(size=sites + 1))
                estimates = []
                for auc, events in zip(aucs, np.geomspace(30, 150, sites).astype(int), strict=True):
                    targets = (np.arange(4 * events) < events).astype(np.int64)
                    scores = random.normal(size=len(targets)) + np.sqrt(2) * ndtri(auc) * targets
                    outcomes = Outcomes(targets, targets, 2, scores[:, None], are_risks=False)
                    estimates.append(Estimate(**Estimator(validation_sums(outcomes)).intervals()["auc"]._asdict()))
                result = pooled("auc", estimates)
                assert result is not None
                tally.add("pooled", result.mean.lower, result.mean.upper, 0.8)
                if result.new_site:
                    tally.add("new site", result.new_site.lower, result.new_site.upper, new_auc)
            yield f"auc at {sites} left-out sites, spread {spread}: {tally}"


def main() -> None:
    parts = {part.__name__: part for part in (overall, gains, best_version, left_out)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--studies", type=int, default=1000)
    parser.add_argument("--only", choices=list(parts), action="append")
    arguments = parser.parse_args()
    print("coverage (median width)")
    for name in arguments.only or parts:
        for line in parts[name](np.random.default_rng(0), arguments.studies):
            print(line, flush=True)


if __name__ == "__main__":
    main()
