"""Chooses `alpha` by cross-validation, and then leaves out each site in turn. Run study.py first, for its tables."""

from study import MEAN_AGES, run, validate


def last(result, metric):
    return list(result.metrics[metric])[-1]


def cross_validated(alpha):
    results = [run(MEAN_AGES, parameters={"fold": str(fold), "alpha": alpha}) for fold in range(3)]
    return sum(last(result, "loss") for result in results) / len(results)


if __name__ == "__main__":
    losses = {alpha: cross_validated(alpha) for alpha in ("0.01", "1")}
    best = min(losses, key=losses.get)
    print("cross-validated loss:", losses)

    for site in MEAN_AGES:
        trained = run([other for other in MEAN_AGES if other != site], parameters={"alpha": best})
        print(f"AUC at {site}, trained without it:", last(validate(trained, [site]), "evaluators_auc"))
