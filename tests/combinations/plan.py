"""From a row to the smallest federation in which all of its values have an effect. Pure.

The *members* are what the controller sees: a-0, a-1, … and b-0. A member is a learner, or an aggregator with the
learners b-0/0, b-0/1, …. Whatever applies to only one member applies to b-0.
"""

import zlib
from dataclasses import dataclass
from functools import cached_property, reduce
from typing import Any

from tests.combinations.factors import ASYNCHRONOUS, FACTORS, Row
from tests.support.no_masks import declining_masks

SPECIAL = "b-0"
EVALUATOR = "e-0"
KEY_FILE = "model.key"
DECRYPTED = "decrypted"
"""The folder with the versions of an encrypted run, as the oracle reads them."""
LEARNING_RATE = 0.125
QUORUM_PERCENT = 75
DEADLINE_SECONDS = 5
"""Quorum and deadline apply only with a slow learner. The oracle allows for other learners that miss the deadline."""


@dataclass(frozen=True)
class Plan:
    row: Row

    def has(self, factor: str) -> bool:
        if factor == "personal" and self.has("script"):
            return False  # What a script does not send is its own state, which the product does not keep.
        return self.row[factor] != "no" or (factor == "masks" and self.shares_noise)

    @property
    def shares_noise(self) -> bool:
        return self.row["noise"] == "shared"

    @property
    def asynchronous(self) -> bool:
        return self.row["protocol"] in ASYNCHRONOUS

    @property
    def uses_published_formula(self) -> bool:
        """About half of the asynchronous rows do, and the others have the default. A factor would add rows."""
        return self.asynchronous and zlib.crc32(repr(sorted(self.row.items())).encode()) % 2 == 1

    @property
    def is_study(self) -> bool:
        """Whether statistics and metrics are private."""
        return self.row["noise"] == "study"

    @property
    def encrypted(self) -> bool:
        """Whether the learners have a model key, which is in KEY_FILE."""
        return self.row["topology"] == "Swarm" or self.row["masks"] == "Ckks"

    @property
    def overlaps(self) -> bool:
        """Whether learners train during the transfers, which those with identity keys decline."""
        return self.has("overlap") and self.row["masks"] != "identities"

    @property
    def has_deadline(self) -> bool:
        return self.row["fault"] == "slow" and not self.asynchronous

    @property
    def rounds(self) -> int:
        return 14 if self.asynchronous else 4

    @property
    def interrupted_round(self) -> int:
        return 5 if self.asynchronous else 3

    @property
    def masks_members(self) -> bool:
        """With aggregators in the spec, updates are masked only within their groups."""
        return self.has("masks") and self.row["aggregator"] != "spec"

    @property
    def packs(self) -> bool:
        """Whether members round their masked updates to 16 bits, instead of encoding them with the codec."""
        return self.masks_members and self.row["codec"] != "Float32"

    @property
    def packs_shares(self) -> bool:
        """Whether shares have so much noise that they fit into 16 bits. A server optimiser would amplify it."""
        return self.shares_noise and self.packs and not self.has("optimizer")

    @property
    def selected(self) -> int:
        """Size of a selection: all members but one. Where there is a minimum, a fault requires a replacement."""
        if self.has("aggregator") and not self.masks_members:
            return 2
        return {"Krum": 5, "MultiKrum": 5, "Bulyan": 7}.get(self.row["rule"], 3)

    @property
    def members(self) -> list[str]:
        return [*(f"a-{ordinal}" for ordinal in range(self.selected)), SPECIAL]

    @property
    def learners(self) -> list[str]:
        return [learner for member in self.members for learner in self.learners_of(member)]

    @property
    def faulty_learner(self) -> str:
        return self.learners_of(SPECIAL)[0]

    def is_aggregator(self, member: str) -> bool:
        return self.has("aggregator") and (member == SPECIAL or (self.has("masks") and not self.masks_members))

    def is_external(self, member: str) -> bool:
        """Whether it runs with `metisfl join`. Only these keep their state when a federation is restored."""
        needs_site = self.row["interruption"] == "restore" or self.has("policy")
        joins = self.row["aggregator"] == "join" or (needs_site and not self.has("aggregator"))
        return self.row["masks"] == "identities" or (member == SPECIAL and joins)

    @property
    def hides_small_counts(self) -> bool:
        """Whether a table or an external site has a minCount, which the learners' few rows are below."""
        return self.has("table") or any(map(self.is_external, self.members))

    @property
    def masks_first_losses(self) -> bool:
        """Whether the members keep their losses back in the first round, because a site might have few events."""
        has_sites = any(map(self.is_external, self.members))
        return has_sites and self.masks_members and self.has("initial_model") and self.has("pooled")

    def learners_of(self, member: str) -> list[str]:
        if not self.is_aggregator(member):
            return [member]
        return [f"{member}/{ordinal}" for ordinal in range(4 if member == SPECIAL and self.has("fault") else 3)]

    @property
    def document(self) -> dict[str, Any]:
        head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "combination"}}
        return head | {"spec": self.spec}

    @cached_property
    def spec(self) -> dict[str, Any]:
        learner = "ReusableLearner" if self.has("reusable") else "CombinationLearner"
        fields = {
            "learner.entrypoint": f"tests.combinations.learner:{learner}",
            "learnerGroups": self._groups(),
            "training.learningRate": str(LEARNING_RATE),
            "termination.maxRounds": self.rounds,
            "controller.keepVersions": 100,
            "accept": self._accepted(),
            "selection.minLearners": len(self.members),
            **self._selection(),
            **self._deadline(),
        }
        for factor, value in self.row.items():
            fields |= FACTORS[factor][value]
        if self.uses_published_formula:
            fields["protocol.asynchronous.mixing"] = "0.6"
        if self.is_study and self.has("table"):
            fields |= {"table.statistics": "Private", "table.columns": [{"name": "n", "min": "900", "max": "1100"}]}
        if self.is_study and self.has("best"):
            fields["evaluation.best"] = {"metric": "accuracy", "goal": "Maximise"}
        if self.shares_noise:
            fields |= FACTORS["masks"][self.row["masks"]]
        if self.packs_shares:
            fields["privacy.differentialPrivacy"] = fields["privacy.differentialPrivacy"] | {"noiseMultiplier": "2"}
        spec: dict[str, Any] = {}
        for path, value in fields.items():
            *parents, name = path.split(".")
            reduce(lambda parent, key: parent.setdefault(key, {}), parents, spec)[name] = value
        return declining_masks(spec)

    def _accepted(self) -> list[str]:
        """The learners' updates do not follow their loss. An asynchronous run may end before a script has restarted."""
        may_not_recover = self.asynchronous and self.row["fault"] == "failing" and self.has("script")
        return ["ModelDiverged", *["LearnerAlwaysFailed"] * may_not_recover]

    def _groups(self) -> list[dict[str, Any]]:
        evaluators = [{"name": "e", "role": "Evaluator"}] if self.has("evaluator") else []
        return [self._group("a", self.selected), self._group("b", 1), *evaluators]

    def _group(self, name: str, size: int) -> dict[str, Any]:
        first = f"{name}-0"
        group = {"external": True, "maxLearners": size} if self.is_external(first) else {"replicas": size}
        if self.row["aggregator"] == "spec" and self.is_aggregator(first):
            group["aggregator"] = {"learners": len(self.learners_of(first))}
        return {"name": name, **group}

    def _selection(self) -> dict[str, Any]:
        count, total = self.selected, len(self.members)
        return {
            "All": {},
            "Random": {"selection.random": {"fraction": f"{(count - 0.5) / total:.2f}", "seed": 1}},
            "RoundRobin": {"selection.roundRobin.learners": count},
            "PowerOfChoice": {"selection.powerOfChoice": {"learners": count, "candidates": total}},
            "PerGroup": {"selection.perGroup.learners": count - 1},
            "Custom": {"selection.custom": {"entrypoint": "tests.combinations.custom:InTurn", "learners": count}},
        }[self.row["selection"]]

    def _deadline(self) -> dict[str, Any]:
        if not self.has_deadline:
            return {}
        settings = "synchronous" if self.row["protocol"] == "Synchronous" else "semiSynchronous"
        return {f"protocol.{settings}": {"quorumPercent": QUORUM_PERCENT, "roundDeadlineSeconds": DEADLINE_SECONDS}}


def member_of(learner: str) -> str:
    return learner.partition("/")[0]
