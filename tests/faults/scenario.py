"""From a seed to a federation and the faults that it meets. Pure: the same seed is the same scenario for ever.

64 seeds in a row have every kind of fault with every protocol, with and without TLS; all else is drawn. Seeds from
200 on also draw a selection, and whether the first learner is an aggregator. Seeds from 300 on are swarms.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import StrEnum, nonmember
from random import Random
from typing import Any


class Kind(StrEnum):
    KILL_CONTROLLER = "controller killed"
    KILL_LEARNER = "learner killed"
    STOP_CONTROLLER = "controller stopped and continued"
    STOP_LEARNER = "learner stopped and continued"
    CUT = "connection cut"
    STALL = "connection stalled"
    FULL_DISK = "full disk"
    READ_ONLY_DISK = "read-only disk"

    @property
    def needs_disk(self) -> bool:
        """A disk of the suite's own."""
        return self in (Kind.FULL_DISK, Kind.READ_ONLY_DISK)

    @property
    def ends_controller(self) -> bool:
        return self is Kind.KILL_CONTROLLER or self.needs_disk


class TransferKind(StrEnum):
    """Faults of transfer processes. They are not in `Kind`, whose members decide what each seed draws."""

    KILL = "transfer processes killed"
    STOP = "transfer processes stopped and continued"

    needs_disk = nonmember(False)
    ends_controller = nonmember(False)


class Moment(StrEnum):
    """What a fault waits for. Bytes are counted from the moment that the fault before it was over."""

    ASKED = "a learner is asked to train"
    TRAINED = "a learner has trained"
    ACCEPTED = "the controller has accepted an update"
    WRITTEN = "a model file has its name"
    UPLOADING = "bytes of an update have passed"
    DOWNLOADING = "bytes of a model have passed"
    SUMMED = "a masked sum is on disk"
    MERGING = "a learner is asked to merge"
    MERGED = "a learner has merged"


OF_MERGER = (Moment.MERGING, Moment.MERGED)
"""A fault at these moments concerns the learner whose turn it is."""
WITH_MASKS = tuple(moment for moment in Moment if moment not in OF_MERGER)
_ALWAYS = tuple(moment for moment in WITH_MASKS if moment is not Moment.SUMMED)
"""Those of every federation."""


@dataclass(frozen=True)
class Fault:
    kind: Kind | TransferKind
    moment: Moment
    version: int
    """The moment is one of the work on this version, or a later one."""
    learner: int
    """Whose moment it is, and who or whose connection is hit unless it is the controller."""
    share: float
    """Of a model's bytes, for moments that count them."""
    long: bool
    """Lasts until the controller has noticed, where it could also pass unnoticed."""
    in_group: bool = False
    """Controller, learner and version are those of the aggregator's group."""

    def __str__(self) -> str:
        where = "in the group: " if self.in_group else ""
        return f"{where}{self.kind} when {self.moment} (learner {self.learner}, version {self.version})"


@dataclass(frozen=True)
class Scenario:
    seed: int
    protocol: str
    spec: dict[str, Any]
    """Of the Federation."""
    learners: int
    size: int
    """Elements of the model."""
    tls: bool
    faults: tuple[Fault, ...] = ()
    pace: float = 1.0
    """By how much learners take longer than they do in the seeds' scenarios."""
    group: Scenario | None = None
    """The federation behind the first learner, if that is an aggregator."""
    selected: int | None = None
    """Number of learners that the selection asks for; None for all."""
    entrypoint: str = "tests.faults.learner:FaultLearner"
    parameters: tuple[tuple[str, str], ...] = ()
    """The parameters of another learner than the suite's own."""
    controller: Callable[[Callable[[], int]], int] | None = None
    """Runs the controller's `main` in its process, after it has changed something there."""

    @property
    def versions(self) -> int:
        return int(self.spec["termination"]["maxRounds"])

    @property
    def encrypted(self) -> bool:
        """Whether the learners need a model key."""
        return "topology" in self.spec or self.spec.get("privacy") == _CKKS

    @property
    def packs(self) -> bool:
        """Whether masked updates are rounded to 16 bits."""
        return "privacy" in self.spec and self.spec["transport"]["codec"] != "Float32"

    @property
    def shared_noise(self) -> float:
        """The noise multiplier; 0 without shared noise."""
        return float(self.spec.get("privacy", {}).get("differentialPrivacy", {}).get("noiseMultiplier", 0))

    @property
    def transfer_bytes(self) -> int:
        """About as many as a model takes on its way."""
        codec = self.spec["transport"]["codec"]
        return int(self.size * {"Float32": 4, "TopK": 4, "Int8": 1, "Int4": 0.56}.get(codec, 2))

    @property
    def needs_disk(self) -> bool:
        return any(fault.kind.needs_disk for fault in self.faults)

    def __str__(self) -> str:
        rule, codec = self.spec["aggregation"]["rule"], self.spec["transport"]["codec"]
        head = f"seed {self.seed}: {self.protocol}, {rule}, {codec}, {self.learners} learners, {self.size} elements"
        selection = self.selected and f"{self.spec['selection']['type']} selects {self.selected}"
        features = filter(
            None, [head, self.tls and "TLS", selection, self.group and "an aggregator", self.encrypted and "encrypted"]
        )
        return "\n  ".join([", ".join(features), *map(str, self.faults)])


PROTOCOLS = ("Synchronous", "SemiSynchronous", "Asynchronous", "Asynchronous, buffered")
CODECS = ("Float32", "BFloat16", "Float16", "Int8", "TopK")
MEANS = ({"rule": "FedAvg"}, {"rule": "FedStride"})
RULES = (
    *MEANS,
    {"rule": "FedNova"},
    {"rule": "FedRec"},
    {"rule": "Scaffold"},
    {"rule": "Median"},
    {"rule": "FedAvg", "serverOptimizer": {"type": "Momentum", "momentum": "0.5"}},
)
PLAIN_SEEDS = 200
"""Seeds below this have neither a selection nor an aggregator."""
CENTRAL_SEEDS = 300
"""Seeds from this on are swarms."""
AGGREGATOR = "site-0"
_CKKS = {"secureAggregation": {"type": "Ckks"}}


def scenario(seed: int) -> Scenario:
    if seed >= CENTRAL_SEEDS:
        return _swarm(seed)
    drawn = _plain(seed)
    if seed < PLAIN_SEEDS:
        return drawn
    random = Random(f"topology {seed}")
    if not drawn.protocol.startswith("Asynchronous") and random.random() < 0.8:
        drawn = _with_selection(drawn, random)
    takes_means = drawn.spec["aggregation"]["rule"] in ("FedAvg", "FedStride", "FedRec")
    if takes_means and drawn.protocol != "SemiSynchronous" and random.random() < 0.8:
        drawn = _with_aggregator(drawn, random)
    return drawn


def _with_selection(plain: Scenario, random: Random) -> Scenario:
    """Adds two learners, so that there are more candidates than a lost learner needs replacements."""
    selected, learners = plain.learners, plain.learners + 2
    selection = random.choice(
        [
            {"type": "Random", "random": {"fraction": f"{(selected - 0.5) / learners:.2f}", "seed": plain.seed}},
            {"type": "RoundRobin", "roundRobin": {"learners": selected}},
            {
                "type": "PowerOfChoice",
                "powerOfChoice": {"learners": selected, "candidates": learners, "metric": "mean"},
            },
            {"type": "PerGroup", "perGroup": {"learners": selected}},
        ]
    )
    spec = plain.spec | {"learnerGroups": [{"name": "site", "replicas": learners}], "selection": selection}
    return replace(plain, spec=spec, learners=learners, selected=selected)


def _with_aggregator(plain: Scenario, random: Random) -> Scenario:
    """Makes the first learner an aggregator of two learners, and moves some faults to it or into its group."""
    below = {
        "learnerGroups": [{"name": "learners", "replicas": 2}],
        "parent": {"federation": "test", "group": "site"},
        "protocol": {"synchronous": {"quorumPercent": random.choice((50, 100)), "roundDeadlineSeconds": 20}},
        "transport": {"codec": "Float32"},
        "termination": {"maxRounds": 1000},
        "controller": plain.spec["controller"],
        "security": plain.spec["security"],
    }
    group = Scenario(plain.seed, "Synchronous", below, learners=2, size=plain.size, tls=plain.tls, pace=0.5)

    def moved(fault: Fault) -> Fault:
        if not fault.kind.needs_disk and random.random() < 0.5:
            return replace(fault, in_group=True, learner=fault.learner % 2, version=min(2 * fault.version, 4))
        return replace(fault, learner=random.choice((0, fault.learner)))

    spec = plain.spec | {"selection": plain.spec.get("selection", {}) | {"minLearners": plain.learners}}
    if spec["transport"]["codec"] == "TopK":
        # The mean of two updates changes more elements, and all of them must be sent.
        spec["transport"] = {"codec": "TopK", "topK": {"fraction": "0.75"}}
    # The other learners are slower, or they would make most versions without the group.
    return replace(plain, spec=spec, group=group, faults=tuple(map(moved, plain.faults)), pace=5)


def _plain(seed: int) -> Scenario:
    row, kind = divmod(seed, len(Kind))
    protocol, tls = PROTOCOLS[(kind + row) % 4], (kind // 4 + row // 4) % 2 == 1
    random = Random(seed)
    learners = random.randint(2, 4)
    spec: dict[str, Any] = {
        "learnerGroups": [{"name": "site", "replicas": learners}],
        "controller": {"keepVersions": 100},
        "training": {"batchSize": 16},
    }
    if protocol.startswith("Asynchronous"):
        buffer_size = 1 if protocol == "Asynchronous" else random.randint(2, 4)
        versions = 12 if buffer_size == 1 else 6
        asynchronous = {"bufferSize": buffer_size} | random.choice(({"mixing": "0.75", "maxStaleness": 2}, {}))
        spec["protocol"] = {"type": "Asynchronous", "asynchronous": asynchronous}
        spec["aggregation"] = dict(random.choice(MEANS))
        codec = "Float32" if buffer_size == 1 else random.choice(CODECS)
    else:
        versions = 4
        rounds: dict[str, Any] = {"quorumPercent": random.choice((50, 100)), "roundDeadlineSeconds": 20}
        spec["aggregation"] = dict(random.choice(RULES))
        codec = random.choice([c for c in CODECS if (c, spec["aggregation"]["rule"]) != ("TopK", "Median")])
        if protocol == "Synchronous" and codec == "Float32" and spec["aggregation"] in MEANS:
            rounds |= {"overSelect": random.randint(0, 1), "lateUpdates": random.choice(("Drop", "NextRound"))}
        spec["protocol"] = {"type": protocol, protocol[0].lower() + protocol[1:]: rounds}
        spec["aggregation"]["deterministic"] = random.random() < 0.5
    spec["termination"] = {"maxRounds": versions}
    spec["transport"] = {"codec": codec} | ({"topK": {"fraction": "0.5"}} if codec == "TopK" else {})
    spec["security"] = {"tls": {"mode": "Auto" if tls else "Disabled"}}
    return Scenario(
        seed=seed,
        protocol=protocol,
        spec=spec,
        learners=learners,
        size=random.choice((1000, 400_000)),
        tls=tls,
        faults=_faults(random, tuple(Kind)[kind], learners, versions),
    )


def _swarm(seed: int) -> Scenario:
    """16 seeds in a row have every kind of fault at both moments of a merge."""
    row, kind = divmod(seed - CENTRAL_SEEDS, len(Kind))
    random = Random(f"swarm {seed}")
    learners, protocol, tls = random.randint(2, 4), random.choice(PROTOCOLS[:2]), random.random() < 0.25
    rounds = {"quorumPercent": random.choice((50, 100)), "roundDeadlineSeconds": 20}
    spec = {
        "learnerGroups": [{"name": "site", "replicas": learners}],
        "controller": {"keepVersions": 100},
        "training": {"batchSize": 16},
        "topology": {"type": "Swarm", "swarm": {"mergeDeadlineSeconds": 20}},
        "protocol": {"type": protocol, protocol[0].lower() + protocol[1:]: rounds},
        "aggregation": {"rule": "FedAvg"},
        "transport": {"codec": "Float32"},
        "termination": {"maxRounds": 4},
        "security": {"tls": {"mode": "Auto" if tls else "Disabled"}},
    }
    first = tuple(Kind)[kind]
    faults = tuple(
        replace(fault, moment=OF_MERGER[row % 2]) if fault.kind is first else fault
        for fault in _faults(random, first, learners, versions=4)
    )
    drawn = Scenario(seed, protocol, spec, learners, size=random.choice((1000, 400_000)), tls=tls, faults=faults)
    return _with_selection(drawn, random) if random.random() < 0.25 else drawn


def with_int4(seed: int) -> Scenario:
    """The scenario of a seed below PLAIN_SEEDS with codec Int4, and for every other seed with a selection."""
    drawn = _plain(seed)
    protocol = drawn.spec["protocol"]
    if drawn.protocol.startswith("Asynchronous"):
        protocol["asynchronous"]["bufferSize"] = max(2, protocol["asynchronous"]["bufferSize"])
        drawn = replace(drawn, protocol="Asynchronous, buffered")
    else:
        protocol.get("synchronous", {}).pop("lateUpdates", None)
        drawn = _with_selection(drawn, Random(f"Int4 {seed}")) if seed // 4 % 2 else drawn
    return replace(drawn, spec=drawn.spec | {"transport": {"codec": "Int4"}})


def with_transfer_processes(plain: Scenario) -> Scenario:
    """The same with two transfer processes, which are also stopped and killed in the middle of transfers."""
    random = Random(f"transfer processes {plain.seed}")
    added = [
        Fault(
            kind=kind,
            moment=random.choice((Moment.UPLOADING, Moment.DOWNLOADING)),
            version=random.randint(1, plain.versions - 1),
            learner=random.randrange(plain.learners),
            share=random.uniform(0.05, 0.95),
            long=False,
        )
        for kind in TransferKind
    ]
    faults = tuple(sorted([*plain.faults, *added], key=lambda fault: fault.version))
    spec = plain.spec | {"controller": plain.spec["controller"] | {"transferProcesses": 2}}
    return replace(plain, spec=spec, faults=faults, group=plain.group and with_transfer_processes(plain.group))


def with_shared_noise(kind: Kind, moment: Moment, codec: str) -> Scenario:
    """`masked`, with every example in every step, and with so little noise that the oracle can check the versions.
    With Int4, it is just enough for the sums to fit into 16 bits."""
    plain = masked(kind, moment)
    noise = {"epsilon": "100000000", "noiseMultiplier": "2" if codec == "Int4" else "0.001", "sharedNoise": {}}
    spec = plain.spec | {
        "training": {"batchSize": 1000, "steps": 1, "learningRate": "1"},
        "transport": {"codec": codec},
        "aggregation": {"rule": "FedAvg"},
        "privacy": plain.spec["privacy"] | {"differentialPrivacy": noise},
    }
    return replace(plain, spec=spec, size=1000, faults=(replace(plain.faults[0], version=2), plain.faults[1]))


def masked(kind: Kind, moment: Moment) -> Scenario:
    """Secure aggregation among five learners of whom three are enough, and one fault in each of two rounds."""
    seed = tuple(Kind).index(kind) * len(WITH_MASKS) + WITH_MASKS.index(moment)
    random = Random(seed)
    spec = {
        "learnerGroups": [{"name": "site", "replicas": 5}],
        "controller": {"keepVersions": 100},
        "training": {"batchSize": 16},
        "protocol": {"type": "Synchronous", "synchronous": {"quorumPercent": 60, "roundDeadlineSeconds": 20}},
        "aggregation": dict(
            random.choice([rule for rule in RULES if rule["rule"] in ("FedAvg", "FedStride", "FedNova")])
        ),
        "transport": {"codec": "Float32"},
        "privacy": {"secureAggregation": {"minContributors": 3, "clippingRange": "2"}},
        "termination": {"maxRounds": 4},
        "security": {"tls": {"mode": "Disabled"}},
    }
    faults = tuple(
        Fault(kind, moment, version, learner=random.randrange(5), share=random.uniform(0.1, 0.9), long=version == 3)
        for version in (1, 3)
    )
    return Scenario(
        seed, "Synchronous", spec, learners=5, size=random.choice((1000, 400_000)), tls=False, faults=faults
    )


def packed(kind: Kind, moment: Moment) -> Scenario:
    """The same with a codec, so that updates take 16 bits. Every other one has overlap."""
    turn = tuple(Kind).index(kind) + WITH_MASKS.index(moment)
    one = overlapping(kind, moment, masks=True) if turn % 2 else masked(kind, moment)
    spec = {**one.spec, "transport": {"codec": ("Int4", "Int4", "Float16")[turn % 3]}}
    return replace(one, spec=spec, faults=(replace(one.faults[0], version=2), one.faults[1]))


def with_ckks(kind: Kind, moment: Moment) -> Scenario:
    """The same with CKKS. The larger model has as many bytes as it has with masks."""
    one = masked(kind, moment)
    spec = {**one.spec, "aggregation": {"rule": "FedAvg"}, "privacy": _CKKS}
    return replace(one, spec=spec, size=min(one.size, 50_000))


def overlapping(kind: Kind, moment: Moment, *, masks: bool) -> Scenario:
    """The scenario of `masked` with overlap, and without masks with any codec."""
    one = masked(kind, moment)
    synchronous = {**one.spec["protocol"]["synchronous"], "overlap": True}
    spec = {**one.spec, "protocol": {"type": "Synchronous", "synchronous": synchronous}}
    spec["aggregation"] = {name: value for name, value in spec["aggregation"].items() if name != "serverOptimizer"}
    if not masks:
        del spec["privacy"]
        codec = "Int4" if tuple(Moment).index(moment) % 2 else Random(one.seed).choice(CODECS)
        spec["transport"] = {"codec": codec} | ({"topK": {"fraction": "0.5"}} if codec == "TopK" else {})
    return replace(one, spec=spec, pace=3)


def _faults(random: Random, first: Kind, learners: int, versions: int) -> tuple[Fault, ...]:
    """`first` and up to two more, over versions that leave some to go on with."""
    others = [kind for kind in Kind if not kind.needs_disk]
    kinds = [first, *random.choices(others, k=random.randint(0, 2))]
    random.shuffle(kinds)
    at = sorted(random.randint(1, versions - 1) for _ in kinds)
    return tuple(
        Fault(
            kind=kind,
            moment=random.choice(_ALWAYS),
            version=version,
            learner=random.randrange(learners),
            share=random.uniform(0.05, 0.95),
            long=random.random() < 0.3,
        )
        for kind, version in zip(kinds, at, strict=True)
    )
