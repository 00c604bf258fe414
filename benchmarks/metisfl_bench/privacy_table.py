"""The table of schemes in docs/measurements/cost-of-privacy.md, from results of `metisfl bench privacy`."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

SCHEMES = {
    "plain": ("in the clear", "every update, and the model", "the model"),
    "masked": ("[masks](../privacy/masks.md)", "the model", "the model"),
    "ckks": ("[CKKS](../privacy/encryption.md#ckks)", "neither", "the model"),
    "swarm": ("[swarm](../privacy/encryption.md#swarm)", "neither", "the model; the site that merges, every update"),
    "differential_privacy": (
        "[differential privacy](../privacy/differential-privacy.md#noise-from-the-controller), `unit: Learner`",
        "every update, and the model",
        "a model with noise",
    ),
}
"""The name of each column of the benchmark, what the controller can read with it, and what sites can read."""


def _rounded(value: float) -> str:
    return f"{value:.0f}" if value >= 10 else f"{value:.2g}"


def _power(value: float) -> str:
    if value >= 0.001 or not value:
        return _rounded(value)
    digit, exponent = f"{value:.0e}".split("e")
    superscript = str(int(exponent)).translate(str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹"))
    return f"{digit} · 10{superscript}"


_FIGURES: Mapping[str, tuple[str, Callable[[float], str]]] = {
    "MB per site": ("site_bytes", lambda value: _rounded(value / 1e6)),
    "learner, CPU s": ("learner_cpu_seconds", _rounded),
    "controller, CPU s": ("controller_cpu_seconds", _rounded),
    "largest error": ("largest_error", _power),
    "round at 100 Mbit/s, s": ("computed_round_seconds_at_100_mbit", _rounded),
}


def markdown(results: Sequence[Mapping[str, Any]]) -> str:
    """One row for each scheme that was measured. Each cell has one figure for each result."""
    rows = [["scheme", "the controller reads", "sites read", *_FIGURES]]
    for column, words in SCHEMES.items():
        if all(column in result["privacy"] for result in results):
            measured = [result["privacy"][column] for result in results]
            cells = []
            for name, shown in _FIGURES.values():
                cells.append(" / ".join(shown(figures[name]) for figures in measured))
            rows.append([*words, *cells])
    head, *body = (f"| {' | '.join(row)} |" for row in rows)
    return "\n".join([head, "|---" * len(rows[0]) + "|", *body])
