"""Sites whose service runs without root, and confines the studies that it gets."""

import json
import os
import re
import shutil
import socket
import sys
import tempfile
from contextlib import ExitStack, closing
from importlib.util import find_spec
from pathlib import Path

import pytest
import yaml
from safetensors.numpy import load_file

from metisfl.sites.record import Record
from metisfl.sites.row_history import RowHistory
from metisfl_site.confinement.gaps import Gap
from metisfl_site.offers import confining
from tests.integration.confinement import unprivileged
from tests.integration.confinement.confined_sites import Confining, from_template
from tests.integration.confinement.targets import open_with, targets
from tests.support.tutorial_sites import SITES, with_tutorial
from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux confines")


@pytest.fixture
def consortium():
    """In a folder with a short path, for the sake of Unix sockets."""
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        yield lambda *arguments, **options: stack.enter_context(closing(Confining(root, *arguments, **options)))


@pytest.mark.parametrize("confined", [True, False], ids=["confined", "unconfined"])
def test_each_forbidden_access_fails_exactly_if_the_study_is_confined(consortium, confined):
    if confined and Gap.FILES in confining.gaps():
        pytest.skip("this kernel has no Landlock")
    group = consortium(SITES[:1], {"maxTrainings": 9}, confined=confined)
    shutil.copy(Path(__file__).with_name("curious.py"), group.project)
    (pretrained := group.root / "pretrained").mkdir()
    (pretrained / "step").write_text("2")
    with ExitStack() as stack:
        named = targets(group.root / "site-a", group.root, stack)
        group.change_dataset(parameters={"data": named["data"]}, readable=[str(pretrained)])
        group.serve("site-a")
        named["service"] = group.serving["site-a"].pid
        parameters = {"targets": json.dumps(named), "pretrained": str(pretrained / "step")}
        run = group.started(learner={"entrypoint": "curious:Curious", "dataset": "values", "parameters": parameters})
        assert Path(f"/proc/{named['service']}").stat().st_uid != 0
        group.finish(run)
    attempts = json.loads(re.search("attempts: (.*)", group.learner_log())[1])
    succeeded = {name for name, has_succeeded in attempts.items() if has_succeeded}
    trainings = Record(group.root / "site-a-home" / "metisfl" / "budgets", "values").counts()["trainings"]
    applied = group.ledger("site-a", "one", "terms")[0].get("confinement", "")
    shown = group.site("site-a", "show", "one")
    assert load_file(group.place("site-a", "one") / "model.safetensors")["mean"] == [6]
    assert len(attempts) == 28
    if confined:
        assert succeeded <= open_with(applied)
        assert trainings == 3
        assert applied.startswith("confined, with")
        assert f"This study has run {applied}." in shown
    else:
        assert succeeded == set(attempts)
        assert (trainings, applied) == (2, "")
        assert "This study has run not confined." in shown
        assert "spec.confinement: Required" in shown


def test_a_denied_path_is_named_with_the_setting_that_allows_it(consortium):
    if Gap.FILES in confining.gaps():
        pytest.skip("this kernel has no Landlock")
    group = consortium(SITES[:1])
    (file := group.root / "weights").touch()
    source = (group.project / "learner.py").read_text().replace('Path(os.environ["IMPORTS"]).open("a").write', "str")
    source = source.replace('os.environ["HOLD"]', '"none"') + f"\nPath({str(file)!r}).read_text()\n"
    (group.project / "learner.py").write_text(source)
    group.serve("site-a")
    run = group.started()
    group.until_state("site-a", "one", "failed")
    message = group.study("site-a", "one").result.message
    assert f"Permission denied: '{file}'" in message
    assert "spec.datasets.NAME.readable" in message
    # The service's user must be able to read the new file.
    settings = group.root / "site-a" / "site.yaml"
    document = yaml.safe_load(settings.read_text())
    document["spec"]["datasets"]["values"]["readable"] = [str(file)]
    settings.write_text(yaml.safe_dump(document))
    group.site("site-a", "resume", "one")
    group.finish(run)


@pytest.mark.slow
@pytest.mark.parametrize("confined", [True, False], ids=["confined", "unconfined"])
def test_declining_follows_no_link_that_a_study_has_left(consortium, confined):
    if confined and Gap.FILES in confining.gaps():
        pytest.skip("this kernel has no Landlock")
    group = consortium(SITES[:1], confined=confined)
    (outside := group.root / "outside").mkdir()
    (state := group.place("site-a", "one") / "state").mkdir(parents=True)
    (state / "bundle").symlink_to(outside)
    group.serve("site-a")
    group.run("one")
    group.offer("one")
    group.study("site-a", "one")
    group.site("site-a", "decline", "one")
    group.until(lambda: "the learner has ended" in (group.root / "site-a.log").read_text(), "the learner has ended")
    assert any(outside.iterdir()) != confined
    (state / "bundle").unlink()
    group.until_state("site-a", "one", "declined")


@pytest.mark.slow
def test_a_script_runs_with_the_sites_launcher_and_two_ranks(consortium):
    group = consortium(SITES[:1])
    learner = from_template(group, "script") | {"command": ["python", "-u", "train.py", "--name", "a b"]}
    with (group.project / "train.py").open("a") as script, socket.create_server(("127.0.0.1", 0)) as outside:
        script.write(
            "import socket, sys\n"
            f"reached = socket.socket().connect_ex({outside.getsockname()}) == 0\n"
            "rank, ranks = os.environ['RANK'], os.environ['WORLD_SIZE']\n"
            "print(f'rank {rank} of {ranks}, {sys.argv[1:]}, reached {reached}')\n"
        )
        script.flush()
        launcher = ["torchrun", "--standalone", "--nproc-per-node", "2"]
        group.edit("site-a", lambda spec: spec.update(scriptLauncher=launcher))
        group.serve("site-a")
        group.finish(group.started(learner=learner))
    has_network = Gap.SCRIPT_NETWORK in group.ledger("site-a", "one", "terms")[0]["confinement"]
    for rank in range(2):
        assert f"rank {rank} of 2, ['--name', 'a b'], reached {has_network}" in group.learner_log()
    assert "-u" not in group.study("site-a", "one").offer.terms.script.arguments


WORKERS = """
rows = torch.utils.data.TensorDataset(*load_data(0))
assert sum(len(x) for x, _ in torch.utils.data.DataLoader(rows, batch_size=100, num_workers=1, timeout=120)) == 600
"""


@pytest.mark.slow
@pytest.mark.parametrize("name", ["torch", "sklearn", "jax", "keras", "transformers"])
def test_each_template_trains(consortium, monkeypatch, name):
    if find_spec(name) is None:
        pytest.skip(f"{name} is not installed")
    monkeypatch.setitem(os.environ, "KERAS_BACKEND", "torch")
    group = consortium(SITES[:1])
    learner = from_template(group, name, [WORKERS] * (name == "torch"))
    group.serve("site-a")
    group.finish(group.started(learner=learner))


LIGHTNING = """
import lightning
import torch

from metisfl_learner.adapters.lightning import LightningLearner


class Line(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.line = torch.nn.Linear(1, 1)

    def training_step(self, batch):
        return (self.line(batch) - batch).square().mean()

    def validation_step(self, batch):
        self.log("val_loss", self.training_step(batch))

    def train_dataloader(self):
        return torch.utils.data.DataLoader(torch.rand(40, 1), batch_size=10, num_workers=1, timeout=120)

    val_dataloader = train_dataloader

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), lr=0.1)


class Mean(LightningLearner):
    def __init__(self, context):
        super().__init__(context, Line())
"""


@pytest.mark.slow
@pytest.mark.parametrize("package", ["lightning", "flwr"])
def test_the_adapters_without_a_template_train(consortium, package):
    if find_spec(package) is None:
        pytest.skip(f"{package} is not installed")
    group, learner = consortium(SITES[:1]), {"entrypoint": "learner:Mean", "dataset": "values"}
    (group.project / "learner.py").write_text(LIGHTNING)
    if package == "flwr":
        settings = {"batch-size": "32", "local-epochs": "1", "lr": "0.05"}
        learner |= {"entrypoint": "flower_learner:DigitsLearner", "parameters": settings}
        for file in (unprivileged.ROOT / "examples" / "frameworks").glob("flower_*.py"):
            shutil.copy(file, group.project)
    group.serve("site-a")
    group.finish(group.started(learner=learner))


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["Masks", "Ckks"])
def test_protected_and_private_studies_continue_after_a_restart(consortium, scheme):
    group = consortium(SITES, {"differentialPrivacy": {"maxEpsilon": "3"}} if scheme == "Masks" else {})
    key = group.root / "model.key"
    group.metisfl("key", "new", "-o", key)
    spec = with_tutorial(group, modelKey=str(key))
    privacy = {"secureAggregation": {"type": scheme, "minContributors": 3}}
    if scheme == "Masks":
        spec["table"] |= {"statistics": "Disabled", "scaling": "Range"}
        privacy["differentialPrivacy"] = {"unit": "Example", "epsilon": "2.5", "delta": "0.00001", "clipNorm": "1"}
    run = group.run("one", *(["--key", key] if scheme == "Ckks" else []), privacy=privacy, **spec)
    offered = group.offer("one")
    digests = dict(re.findall(r"(site-\w): offered one as (\w+)", offered))
    group.approve("site-a", "one", digests.pop("site-a"))
    group.until(lambda: group.ledger("site-a", "one", "terms"), "site-a has joined")
    group.serving["site-a"].kill()
    group.serving["site-a"].wait()
    group.serve("site-a")
    for name, digest in digests.items():
        group.approve(name, "one", digest)
    group.finish(run)
    if scheme == "Masks":
        left = group.metisfl("ledger", group.place("site-a", "one") / "state", "--left", user="site-a")
        assert float(re.search(r"([\d.]+) of 3 spent", left)[1]) == pytest.approx(2.5, abs=0.05)


@pytest.mark.slow
def test_an_analysis_adds_its_rows_to_the_record(consortium):
    group = consortium(SITES[:1], {"analyses": ["Table"], "rowSets": "Distinct"})
    (table := group.root / "rows.csv").write_text("age\n" + "".join(f"{20 + row % 50}\n" for row in range(200)))
    group.change_dataset(parameters={"data": str(table)})
    group.serve("site-a")
    federation = {"learner": {"dataset": "values"}, "analyses": [{"name": "first", "type": "Table"}]}
    group.federation = lambda study, original=group.federation, **_: _without_rounds(original(study, **federation))
    assert group.started().wait(HANG_SECONDS) == 0, group.logs()
    record = Record(group.root / "site-a-home" / "metisfl" / "budgets", "values")
    assert [each.analysis for each in RowHistory.read(record).sets] == ["the file", "first"]
    assert record.counts()["sums"] == len(group.ledger("site-a", "one", "analysis")) > 0


@pytest.mark.slow
def test_the_steward_sees_similar_rows_before_approval_and_grants_the_exception(consortium):
    group = consortium(SITES[:1], {"analyses": ["Table"], "expressions": True, "table": {"columns": ["age"]}})
    (table := group.root / "rows.csv").write_text("id,age\n" + "".join(f"p{n},{20 + n % 50}\n" for n in range(200)))
    group.change_dataset(parameters={"data": str(table)})
    analyses = [{"name": "all", "type": "Table"}, {"name": "most", "type": "Table", "where": "age > 20"}]
    federation = {"learner": {"dataset": "values"}, "analyses": analyses}
    group.federation = lambda study, original=group.federation, **_: _without_rounds(original(study, **federation))
    run = group.run("one")
    digest = re.search(r"offered one as (\w+)", group.offer("one"))[1]
    shown = group.site("site-a", "show", "one")
    assert re.search("rowSets would refuse it: .* 4 persons", shown), shown
    assert "the coordinator sees exact totals" in shown
    assert "add --allow-similar-rows" in group.site("site-a", "approve", "one", digest, status=1)
    group.site("site-a", "approve", "one", digest, "--allow-similar-rows")
    assert "has the exception one/" in group.site("site-a", "report")
    group.serve("site-a")
    group.until(lambda: group.ledger("site-a", "one", "similarRows"), "the rows are judged")
    assert {entry["outcome"] for entry in group.ledger("site-a", "one", "similarRows")} == {"allowed"}
    assert run.wait(HANG_SECONDS) == 0, group.logs()


READS_ALL = """
import os
from contextlib import suppress
import numpy as np
from metisfl_learner import script

print("passed on:", os.environ["SITE_PASSWORD"])
with suppress(PermissionError):
    print(open({original!r}).read())
rows = np.loadtxt(script.context().parameters["data"], delimiter=",", skiprows=1, ndmin=2)
model = dict(means=np.zeros(rows.shape[1], np.float32))
for _ in script.rounds(model, examples=len(rows)):
    model["means"][:] = rows.mean(axis=0)
    np.save("last.npy", model["means"])
"""


def test_a_script_gets_only_the_allowed_columns_and_the_sites_variables(consortium):
    if Gap.FILES in confining.gaps():
        pytest.skip("this kernel has no Landlock")
    group = consortium(SITES[:1], {"table": {"columns": ["ill"]}, "metrics": []})
    (table := group.root / "exports" / "rows.csv").parent.mkdir()
    table.write_text("age,ill\n" + "".join(f"{20 + row},{row % 2}\n" for row in range(40)))
    group.change_dataset(parameters={"data": str(table)}, readable=[str(table.parent)])
    group.edit("site-a", lambda spec: spec.update(variables=["SITE_PASSWORD"]))
    (group.project / "train.py").write_text(READS_ALL.format(original=str(table)))
    group.serve("site-a")
    run = group.started(learner={"command": ["python", "train.py"], "dataset": "values"})
    group.finish(run)
    place = group.place("site-a", "one")
    assert load_file(place / "model.safetensors")["means"].tolist() == [0.5]
    assert "passed on: secret" in group.learner_log()
    assert "age,ill" not in group.learner_log()
    assert (place / "work" / "last.npy").exists()
    assert not (place / "data").exists()


def _without_rounds(federation):
    del federation["spec"]["termination"]
    federation["spec"]["table"] = {"columns": [{"name": "age", "min": "0", "max": "100"}]}
    return federation
