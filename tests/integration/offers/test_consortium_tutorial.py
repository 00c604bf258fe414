"""The tutorial for a consortium, followed from top to bottom on loopback."""

import json
import re
import shlex
import shutil
import sys
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import pandas as pd
import pytest
import yaml

from metisfl_coordinator.folder import CoordinatorFolder
from metisfl_site.confinement.gaps import Gap
from metisfl_site.offers import confining
from tests.support import commands
from tests.support.standing_coordinator import free_address
from tests.support.waiting import HANG_SECONDS, eventually

ROOT = Path(__file__).resolve().parents[3]
PAGE = (ROOT / "docs" / "start" / "consortium.md").read_text()
DATA = ROOT / "examples" / "consortium" / "data"
HOSPITALS = ["kentucky", "minnesota", "mississippi", "new-york"]

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux confines")


def merged(whole, part):
    if not (isinstance(whole, dict) and isinstance(part, dict)):
        return part
    return whole | {key: merged(whole.get(key), value) for key, value in part.items()}


def edit(file, fields):
    """A running service may read the file at any time."""
    draft = file.with_suffix(".draft")
    draft.write_text(yaml.safe_dump(merged(yaml.safe_load(file.read_text()), fields)))
    draft.replace(file)


def stop(process):
    process.terminate()
    try:
        process.wait(HANG_SECONDS)
    finally:
        process.kill()


class Reader:
    """Types the page's commands in each party's folder, and does what its sentences ask for."""

    def __init__(self, root, stack):
        self.root, self.stack = root, stack
        self.coordinator, self.address = root / "coordinator", free_address()
        for folder in ("coordinator", *HOSPITALS):
            (root / folder).mkdir()

    def read(self, page):
        for language, block in re.findall(r"^```(\w+)\n(.*?)^```", page, re.DOTALL | re.MULTILINE):
            {"sh": self.follow, "yaml": self.save}[language](block)

    def save(self, text):
        document = yaml.safe_load(text)
        if "kind" in document:
            (self.coordinator / f"{document['metadata']['name']}.yaml").write_text(text)
        else:
            for name in HOSPITALS:
                edit(self.root / name / "site.yaml", {"spec": {"datasets": {"births": {"policy": document}}}})

    def follow(self, block):
        who, *lines = block.replace("\\\n", "").splitlines()
        parties = HOSPITALS if who.startswith("# each hospital") else ["coordinator"]
        for line in lines:
            # The hospitals type each command at the same time.
            started = [self.type(party, self.on_loopback(party, line)) for party in parties]
            for process in filter(None, started):
                assert process.wait(HANG_SECONDS) == 0, self.logs()
            if line == "metisfl site describe":
                for name, suffix in product(HOSPITALS, ("pub", "description.yaml")):
                    shutil.copy(self.root / name / f"{name}.{suffix}", self.coordinator / "sites")

    def on_loopback(self, party, line):
        line = line.replace("--endpoint", f"--listen {self.address} --endpoint")
        line = re.sub(r"fl\.example\.org(:443)?", self.address, line).replace("kentucky", party)
        return [re.sub(r"/data/\S+", f"{DATA / party}.csv", word) for word in shlex.split(line, comments=True)]

    def type(self, party, words):
        """Returns the process, if the reader waits for its end."""
        match words:
            case ["sudo", "systemctl", *_, "metisfl-coordinator"]:
                self.start(party, ["coordinator", "serve"], "coordinator-service")
                self.until(CoordinatorFolder(self.coordinator).is_served, "the service runs")
            case ["metisfl", "coordinator", "unit", *_]:
                return self.start(party, words[1:3], party)
            case ["sudo", "systemctl", *_]:
                self.start(party, ["site", "serve"], f"{party}-service")
            case ["sudo" | "source", *_]:
                pass
            case ["metisfl", "site", "init", *_]:
                shutil.copy(self.coordinator / "coordinator.pub", self.root / party)
                agreed = [f"--accept-gap={gap}" for gap in confining.gaps() - {Gap.FILES, Gap.SCRIPT_NETWORK}]
                return self.start(party, [*words[1:], *agreed], party)
            case ["metisfl", "site", "approve", study, _]:
                digest = re.search(rf"metisfl site approve {study} (\w+)", (self.root / f"{party}.log").read_text())[1]
                return self.start(party, ["site", "approve", study, digest], party)
            case ["metisfl", "results", folder, *_]:
                study = CoordinatorFolder(self.coordinator).study(Path(folder).name)
                self.until(lambda: not study.progress().state.is_active, "the study has ended")
                assert study.progress().state == "complete", self.logs()
                return self.start(party, words[1:], party)
            case ["metisfl", "predict" | "evaluate", *_]:
                log = self.root / f"{party}-service.log"
                self.until(lambda: "weights: ended" in log.read_text(), "the study has ended")
                if party == HOSPITALS[0]:  # Each of these commands imports PyTorch anew.
                    return self.start(party, words[1:], party)
            case _:
                assert words[0] == "metisfl"
                return self.start(party, words[1:], party)
        return None

    def start(self, party, arguments, log):
        home = {"XDG_STATE_HOME": str(self.root / party / "state")}
        # A forked child of these commands would inherit their redirected `sys.stdout`.
        forked = arguments[0] not in ("predict", "evaluate")
        file = self.root / f"{log}.log"
        process = commands.start(arguments, self.root / party, file, environment=home, forked=forked)
        self.stack.callback(stop, process)
        return process

    def logs(self):
        files = [*self.root.glob("*.log"), *self.root.glob("*/studies/*/learner.log")]
        return "\n".join(f"--- {file}\n{file.read_text()[-1500:]}" for file in files)

    def until(self, condition, what):
        eventually(condition, what, pause=0.1, state=self.logs)


def test_the_tutorial_leads_to_the_results_of_the_pooled_rows(tmp_path):
    from lifelines import CoxPHFitter
    from statsmodels.formula.api import logit

    with ExitStack() as stack:
        reader = Reader(tmp_path, stack)
        reader.read(PAGE[: PAGE.index("## Train a model")] + PAGE[PAGE.index("## Analyse a trial") :])

    rows = pd.concat(pd.read_csv(DATA / f"{name}.csv").assign(site=name) for name in HOSPITALS)
    rows = rows[["arm", "age", "days", "preterm", "site"]].dropna().reset_index()
    odds, hazards = (pd.read_csv(reader.coordinator / "tables" / f"{name}.csv") for name in ("odds", "hazards"))
    pooled = logit("preterm ~ arm + age + site", rows).fit(disp=False).params
    assert list(odds["estimate"]) == pytest.approx(list(pooled[["arm[T.treated]", "age"]]), abs=1e-5)
    cox = CoxPHFitter().fit(rows, "days", "preterm", strata="site", formula="arm + age")
    assert list(hazards["estimate"]) == pytest.approx(list(cox.params_), abs=1e-4)

    for term in odds.itertuples():
        assert f"| {term.name} | {term.ratio:.2f} | {term.ratioLower:.2f} | {term.ratioUpper:.2f} |" in PAGE
    for name in HOSPITALS:
        assert "studies are confined" in (tmp_path / f"{name}-service.log").read_text()
        assert (tmp_path / f"{name}.log").read_text().count("Code: none is sent") == 1
        assert "prevent preterm birth" in (tmp_path / name / "studies.html").read_text()


@pytest.mark.slow
def test_the_tutorial_gives_each_hospital_a_model_with_the_default_protections(tmp_path):
    with ExitStack() as stack:
        reader = Reader(tmp_path, stack)
        reader.read(PAGE)
        study = CoordinatorFolder(reader.coordinator).study("weights")
        reader.until(lambda: study.progress().state == "complete", "the summary is written")

    summary = json.loads(study.run.summary.read_text())
    assert summary["warnings"] == []
    spec = yaml.safe_load(summary["federationYaml"])["spec"]
    assert spec["privacy"]["secureAggregation"]["type"] == "Masks"
    assert "gradientSteps" in spec["training"]
    result = summary["document"]["best"]["version"]
    for name in HOSPITALS:
        printed = (tmp_path / f"{name}.log").read_text()
        assert re.search(rf"held-out examples: loss \S+ together \(version {result}\), \S+ alone \(round", printed)
        assert re.search(r"rmse together minus alone: \S+ \(\S+ to \S+\)", printed)
        report = (tmp_path / name / "studies.html").read_text()
        assert "Which birth weight is normal" in report
        assert "prevent preterm birth" in report

    printed = (tmp_path / f"{HOSPITALS[0]}.log").read_text()
    assert printed.count("the study's code is confined") == 3
    predictions = pd.read_csv(tmp_path / HOSPITALS[0] / "predictions.csv").dropna(subset="birthweight")
    rmse = ((predictions["prediction"] - predictions["birthweight"]) ** 2).mean() ** 0.5
    assert float(re.search(r"rmse +(\d+) \(\d+ to \d+\)", printed)[1]) == pytest.approx(rmse, abs=5)
    assert rmse < predictions["birthweight"].std(), "the model beats the hospital's own mean"

    held_out = pd.read_csv(tmp_path / HOSPITALS[0] / "held-out.csv")
    assert f"on your {len(held_out)} held-out examples" in printed
    rmse = ((held_out["prediction"] - held_out["birthweight"]) ** 2).mean() ** 0.5
    assert float(re.search(r"rmse (\S+) together,", printed)[1]) == pytest.approx(rmse, abs=1)
