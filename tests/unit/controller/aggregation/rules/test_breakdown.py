"""What attackers within a rule's bound can do to it, and what they can do to the mean."""

from collections.abc import Callable, Sequence

import numpy as np
import pytest

from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout
from metisfl_controller.aggregation.rule import Rule, Staged
from metisfl_controller.aggregation.rules.fedavg import FedAvg
from tests.support.robust_rules import BY_COORDINATE, ROBUST, learners_needed, robust_rule

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("kernels")]

SIZE = 200
LAYOUT = Layout.of({"w": np.zeros(SIZE, np.float32), "running": np.zeros(3, np.float32)}, frozen=["running"])
BASE = {"w": np.random.default_rng(0).standard_normal(SIZE), "running": np.ones(3)}

Attack = Callable[[np.random.Generator, np.ndarray], np.ndarray]
"""From honest updates (honest, SIZE) to one attacker's."""

ATTACKS: dict[str, Attack] = {
    "sign flip": lambda rng, honest: -10 * honest.mean(axis=0),
    "noise": lambda rng, honest: 100 * rng.standard_normal(SIZE),
    "huge": lambda rng, honest: np.full(SIZE, 1e37),
    "huge and negative": lambda rng, honest: np.full(SIZE, -1e37),
    "one coordinate": lambda rng, honest: np.where(np.arange(SIZE) == 7, 1e4, honest.mean(axis=0)),
    "nothing": lambda rng, honest: np.zeros(SIZE),
}


def upload(encoding: Encoding, update: np.ndarray, running: float) -> Staged:
    model = {"w": (BASE["w"] + update).astype(np.float32), "running": np.full(3, running, np.float32)}
    base = LAYOUT.pack({"w": BASE["w"].astype(np.float32), "running": np.ones(3, np.float32)})
    return Staged(encoding.encode(LAYOUT.pack(model), base=base if encoding.updates else None), 1.0)


def honest_updates(rng: np.random.Generator, count: int) -> np.ndarray:
    """About 1 in each coordinate."""
    return 1 + 0.2 * rng.standard_normal((count, SIZE))


def result(rule: Rule, uploads: Sequence[Staged]) -> tuple[np.ndarray, np.ndarray]:
    """The update that a rule arrives at, and its running mean."""
    base = LAYOUT.pack({"w": BASE["w"].astype(np.float32), "running": np.ones(3, np.float32)})
    rule.reset()
    model = LAYOUT.views(rule.finish(base, uploads))
    return model["w"].astype(np.float64) - BASE["w"], model["running"]


@pytest.mark.parametrize("updates", [False, True], ids=["models", "updates"])
@pytest.mark.parametrize("attack", ATTACKS)
@pytest.mark.parametrize("name", ROBUST)
@pytest.mark.parametrize("attackers", [1, 4])
def test_as_many_attackers_as_a_rule_withstands_do_not_get_through(
    name: str, attack: str, attackers: int, updates: bool
) -> None:
    rng = np.random.default_rng(attackers)
    learners = learners_needed(name, attackers)
    encoding = Encoding(LAYOUT, Codec.FLOAT32, updates=updates)
    honest = honest_updates(rng, learners - attackers)
    bad = [upload(encoding, ATTACKS[attack](rng, honest), 1e30) for _ in range(attackers)]
    # Attackers first, where ties would favour them.
    moved, running = result(
        robust_rule(name, encoding, attackers), bad + [upload(encoding, each, 2.0) for each in honest]
    )
    if name in BY_COORDINATE:
        assert (moved >= honest.min(axis=0) - 1e-5).all()
        assert (moved <= honest.max(axis=0) + 1e-5).all()
    farthest = np.linalg.norm(honest - honest.mean(axis=0), axis=1).max()
    # 2 · (1 - α) / (1 - 2α) with α < 1/2 of attackers is the geometric median's constant; the others are closer.
    alpha = attackers / learners
    assert np.linalg.norm(moved - honest.mean(axis=0)) <= 2 * (1 - alpha) / (1 - 2 * alpha) * farthest + 1e-4
    assert (running == 2.0).all()


@pytest.mark.parametrize("attack", ["sign flip", "noise", "huge", "one coordinate"])
def test_one_attacker_of_eleven_is_enough_for_the_mean(attack: str) -> None:
    rng = np.random.default_rng(1)
    encoding = Encoding(LAYOUT, Codec.FLOAT32)
    honest = honest_updates(rng, 10)
    uploads = [upload(encoding, ATTACKS[attack](rng, honest), 1.0), *(upload(encoding, u, 1.0) for u in honest)]
    moved, _ = result(FedAvg(encoding), uploads)
    assert ((moved < honest.min(axis=0) - 0.1) | (moved > honest.max(axis=0) + 0.1)).any()


@pytest.mark.parametrize("name", [name for name in ROBUST if name not in ("TrimmedMean", "Krum", "MultiKrum")])
def test_a_majority_of_attackers_gets_through(name: str) -> None:
    """So what is tested above is the rules' bound and not their tests' weakness."""
    rng = np.random.default_rng(2)
    encoding = Encoding(LAYOUT, Codec.FLOAT32)
    bad = np.full(SIZE, -50.0) + 0.1 * rng.standard_normal((9, SIZE))
    uploads = [upload(encoding, each, 1.0) for each in (*bad, *honest_updates(rng, 2))]
    moved, _ = result(robust_rule(name, encoding, 2), uploads)
    assert moved.mean() < -10


def test_a_huge_attacker_does_not_hide_another_in_rounding() -> None:
    """Distances are taken from the base: from an upload far away, all others would look alike."""
    rng = np.random.default_rng(3)
    encoding = Encoding(LAYOUT, Codec.FLOAT32)
    honest = honest_updates(rng, 7)
    uploads = [upload(encoding, np.full(SIZE, 1e37), 1.0), upload(encoding, np.full(SIZE, -3.0), 1.0)]
    moved, _ = result(robust_rule("Krum", encoding, 2), uploads + [upload(encoding, each, 1.0) for each in honest])
    assert any(np.allclose(moved, each, atol=1e-5) for each in honest)
