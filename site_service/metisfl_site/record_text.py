"""What is left of a policy's limits, for `metisfl ledger`."""

from collections.abc import Iterator
from typing import Any

from metisfl.differential_privacy.budget import Budget
from metisfl.sites.budget_file import bounds_persons, total
from metisfl.sites.record import LIMITS, NOUNS, Link


def left_of(link: Link) -> dict[str, Any]:
    """Return how much of each limit a state directory's record has used and has left, as JSON values.

    `limit` and `left` are None without a limit. Raises RecordError.
    """
    record = link.record
    state = dict[str, Any]()
    counts = record.counts()
    for kind, name in LIMITS.items():
        limit = link.limits.get(name)
        state[kind] = {"used": counts[kind], "limit": limit, "left": limit and max(0, limit - counts[kind])}

    if (policy := link.limits.get("differentialPrivacy")) is not None:
        accounts = record.budget.read()
        limit = float(policy["maxEpsilon"])
        delta = float(policy["delta"])
        budget = Budget(limit, delta, total(accounts), accounts[0].order if accounts else None)
        state["epsilon"] = {
            "used": budget.spent_epsilon,
            "limit": limit,
            "delta": delta,
            "shareLeft": budget.share_left,
        }
        if (person := policy.get("person")) is not None:
            unknown = {} if bounds_persons(accounts, person) else {"used": None, "shareLeft": 0.0}
            state["epsilon"] |= {"unit": "Person", **unknown}
    return {"dataset": record.dataset, "record": str(record.budget.path.with_suffix("")), **state}


def left_lines(state: dict[str, Any]) -> Iterator[str]:
    """Yield the lines that describe a `state` from `left_of`."""
    data = "all data without spec.dataset" if state["dataset"] is None else f"data set {state['dataset']}"
    yield f"  {data}, over all federations ({state['record']}.*)"
    for kind in LIMITS:
        used, limit, left = (state[kind][name] for name in ("used", "limit", "left"))
        usage_text = "used, no limit" if limit is None else f"of {limit} used, {left} left"
        yield f"    {NOUNS[kind]:<12} {used} {usage_text}"
    epsilon = state.get("epsilon")
    if epsilon is None:
        return
    if epsilon["used"] is None:
        yield f"    {'ε':<12} not known for a person, because the data were used with another unit; nothing is left"
    else:
        unit = " for each person" if "unit" in epsilon else ""
        spent_text = f"{epsilon['used']:.3g} of {epsilon['limit']:g} spent{unit} with δ {epsilon['delta']:g}"
        yield f"    {'ε':<12} {spent_text}, {100 * epsilon['shareLeft']:.0f} % of the budget left"
