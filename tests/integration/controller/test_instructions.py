"""A rule gives each learner its own model and values, with real sessions on loopback."""

import asyncio
import hashlib
import io
import json

import httpx
import numpy as np
import pytest
from safetensors.numpy import load, save_file

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.ledger import FILE, read_ledger
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl.wire.model_files import is_beside_named_models
from metisfl.wire.values import encode_values
from metisfl_cli.ledger_text import ledger_lines
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger, fields_of
from tests.integration.controller import instructing
from tests.integration.controller.instructing import Stepper, WithFrozen
from tests.support.in_process import controller, federation, learn

OLD = [number for number in pb.Capability.values() if number != pb.CAPABILITY_INSTRUCTIONS]


def with_rule(name, learners=3, rounds=3, **spec):
    rule = {"rule": "Custom", "custom": {"entrypoint": f"{instructing.__name__}:{name}"}}
    return federation(learners, rounds, aggregation=rule, **spec)


async def get(addresses, path):
    async with httpx.AsyncClient(trust_env=False) as client:
        return await client.get(f"http://{addresses['http']}/v1/{path}")


async def train(addresses, folder, learner=Stepper, sites=3, **options):
    await asyncio.gather(*(learn(addresses["grpc"], site, learner, folder, **options) for site in range(sites)))
    return (await get(addresses, "federation")).json()


async def evaluations(addresses, version):
    found = (await get(addresses, f"evaluations?since={version}&limit=1")).json()
    return {each["learner"]: (each.get("model"), each["metrics"]["w"]) for each in found}


@pytest.mark.parametrize("codec", ["Float32", "Float16", "Int4"])
async def test_each_learner_trains_and_evaluates_its_own_model(tmp_path, codec):
    async with controller(tmp_path, with_rule("Parity", transport={"codec": codec})) as addresses:
        status = await train(addresses, tmp_path, WithFrozen)

        assert (status["state"], status["warnings"], status["namedModels"]) == ("Complete", [], ["even", "odd"])
        assert await evaluations(addresses, 3) == {"site-0": ("even", 102), "site-1": ("odd", 204), "site-2": (None, 0)}
        assert {metric["name"]: metric["value"] for metric in status["metrics"]}["seen"] == 100 + 200 + 101 + 202
        odd = load((await get(addresses, "models/latest?model=odd")).content)
        assert {name: list(array) for name, array in odd.items()} == {"w": [204] * 4, "site": [1], "base": [0, 1, 2]}
        assert load((await get(addresses, "models/latest?model=even")).content)["site"] == 0
        assert load((await get(addresses, "models/latest?model=global")).content)["site"] == 1  # of sites 0, 1 and 2
        assert "choose one of even, odd" in (await get(addresses, "models/latest")).json()["detail"]
        assert [caveat["kind"] for caveat in status["caveats"]] == ["NamedModels"]
        assert status["result"]["namedModels"] == ["even", "odd"]
        for wanted, is_marked in (("3?model=global", True), ("3?model=odd", False), ("0", False)):
            file = io.BytesIO((await get(addresses, f"models/{wanted}")).content)
            assert is_beside_named_models(file) == is_marked


async def test_the_best_version_keeps_its_named_models_and_its_instructions(tmp_path):
    groups = [{"name": "site", "replicas": 3}, {"name": "judge", "replicas": 1, "role": "Evaluator"}]
    best = {"best": {"metric": "loss", "goal": "Minimise"}}
    output = {"url": (tmp_path / "delivered").as_uri(), "versions": "Best"}
    spec = {"learnerGroups": groups, "evaluation": best, "controller": {"keepVersions": 1}, "output": output}
    (tmp_path / "delivered").mkdir()
    async with controller(tmp_path, with_rule("Parity", rounds=7, **spec)) as addresses:
        judge = learn(addresses["grpc"], 0, Stepper, tmp_path / "judge", group="judge")
        status, _ = await asyncio.gather(train(addresses, tmp_path), judge)

        assert status["result"]["version"] == 2
        assert (await evaluations(addresses, 2))["judge-0"] == ("odd", 202)
        assert load((await get(addresses, "models/result?model=odd")).content)["w"][0] == 202

    files = {file.name for file in (tmp_path / "state/models").iterdir()}
    assert {f"v000002{kind}.safetensors" for kind in ("", "-rule", "-model-even", "-model-odd")} <= files
    assert not any(name.startswith("v000001") for name in files)
    (lineage,) = (tmp_path / "delivered").glob("*/lineage.json")
    delivered = json.loads(lineage.read_text())["versions"][2]["namedModels"]["odd"]["file"]
    assert load(lineage.with_name(delivered).read_bytes())["w"][0] == 202


async def test_a_global_model_beside_named_ones_gives_a_warning_as_the_initial_model(tmp_path):
    named = tmp_path / "run/named-models/even/best.safetensors"
    named.parent.mkdir(parents=True)
    cases = (
        (named, None, 0),
        (tmp_path / "run/best.safetensors", None, 1),
        (tmp_path / "copy.safetensors", {"metisfl.origin": ""}, 1),
    )
    for case, (file, metadata, warnings) in enumerate(cases):
        save_file(Stepper.initial_weights(None), file, metadata)
        spec = with_rule("Mean", learners=1, rounds=1, initialModel={"from": "File", "file": str(file)})
        async with controller(tmp_path / str(case), spec) as addresses:
            status = await train(addresses, tmp_path / str(case), sites=1)
        assert ["may be untrained" in each["message"] for each in status["warnings"]] == [True] * warnings


async def test_a_selection_reads_the_state_of_the_rule(tmp_path):
    selection = {
        "type": "Custom",
        "minLearners": 3,
        "custom": {"entrypoint": f"{instructing.__name__}:NextSite", "learners": 1},
    }
    async with controller(tmp_path, with_rule("Parity", rounds=4, selection=selection)) as addresses:
        await train(addresses, tmp_path)
        rounds = (await get(addresses, "rounds")).json()
        assert [each["contributors"] for each in rounds] == [["site-0"], ["site-1"], ["site-2"], ["site-0"]]
        # No contributor of the last round gets this model, so it keeps the buffer of site 1.
        assert load((await get(addresses, "models/latest?model=odd")).content)["site"] == 1


async def test_learners_do_not_train_ahead_of_their_instructions(tmp_path, caplog):
    caplog.set_level("INFO")
    async with controller(tmp_path, with_rule("Parity", protocol={"synchronous": {"overlap": True}})) as addresses:
        status = await train(addresses, tmp_path)
        assert not status["warnings"]
        assert "does not train during the transfers: it needs the rule's instruction" in caplog.text
        assert (await evaluations(addresses, 3))["site-1"] == ("odd", 204)


@pytest.mark.parametrize(
    ("rule", "message"),
    [
        ("UnknownModel", "names the model 'missing', and self.models has even, odd"),
        ("TooManyValues", "at most 1,048,576 are allowed"),
        ("ChangesItsState", "does not support item assignment"),
        ("BadName", "set self.models['../up']"),
        ("NotFinite", "in self.models['one'], returned tensor 'w' with NaN"),
        ("ReadsValues", "only to a rule that defines instruct()"),
    ],
)
async def test_a_faulty_rule_ends_the_federation(tmp_path, rule, message):
    async with controller(tmp_path, with_rule(rule, learners=1)) as addresses:
        status = await train(addresses, tmp_path, sites=1)
    assert (status["state"], status["reason"]) == ("Failed", "AggregationFailed")
    assert message in status["message"]


@pytest.mark.parametrize(
    ("policy", "refused"),
    [
        ({}, "receivedValues"),
        ({"receivedValues": ["*"]}, "sentValues"),
        ({"receivedValues": ["s*"], "sentValues": ["start"]}, "receivedValues"),
        ({"receivedValues": ["*"], "sentValues": ["other"]}, "sentValues"),
    ],
)
async def test_a_policy_refuses_values_that_it_does_not_list(tmp_path, policy, refused):
    gate = Gate(SiteSettings(PolicySpec.model_validate(policy)), Ledger(tmp_path))
    async with controller(tmp_path, with_rule("Parity", learners=1)) as addresses:
        with pytest.raises(FatalError, match=f"spec.{refused}"):
            await train(addresses, tmp_path, sites=1, gate=gate)
        assert not (await get(addresses, "rounds")).json()
    assert not any("values" in entry for entry in read_ledger(tmp_path / FILE))


async def test_the_ledger_has_the_values_in_both_directions(tmp_path):
    policy = PolicySpec(received_values=["s*", "round"], sent_values=["start"])
    async with controller(tmp_path, with_rule("Parity", learners=1, rounds=2)) as addresses:
        await train(addresses, tmp_path, sites=1, gate=Gate(SiteSettings(policy), Ledger(tmp_path)))

    entries = list(read_ledger(tmp_path / FILE))
    sent = [(entry.get("model"), entry["values"]) for entry in entries if "values" in entry]
    assert sent == [(None, [{"name": "start", "number": 0}]), ("even", [{"name": "start", "number": 100}])]
    given = [entry for entry in entries if entry["kind"] == "training"][1]["instruction"]
    assert given["values"][2]["array"] == {
        "dtype": "float64",
        "shape": ["1"],
        "data": f"sha256:{hashlib.sha256(np.zeros(1).tobytes()).hexdigest()}",
    }
    lines = list(ledger_lines(entries))
    assert [line for line in lines if "asked to train" in line][1].endswith(
        "model even, values step and round and seen"
    )
    assert [line for line in lines if "sent model" in line][-1].endswith("model even, values start")


def test_the_ledger_names_values_that_are_too_long_for_it():
    values = {f"class-{label}": np.zeros(8) for label in range(100)} | {"note": "a" * 9000}
    fields = fields_of(pb.TrainingReport(values=encode_values(values)))
    assert [value["name"] for value in fields["values"]] == list(values)
    assert fields["valuesDigest"].startswith("sha256:")
