"""`metisfl results`, and the same results in Python."""

import csv
import json
import sys

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner

from metisfl.api.analyses import AnalysesDocument
from metisfl.tables.csv_writing import csv_text
from metisfl_cli.main import main
from metisfl_driver.local.results.result import RunResult, analysis_frames
from tests.support.analyses_in_memory import patients
from tests.support.analyses_in_memory import run as analyse
from tests.support.analysis_results import FORMULA, LONG, MARKUP, results, term
from tests.support.local_samples import record
from tests.support.table_statistics import NUMBER, statistics
from tests.unit.cli.archive_paths import CONTENT, OBJECT, PROXY


@pytest.fixture
def run(tmp_path):
    (tmp_path / "results.json").write_text(results().to_json(), encoding="utf-8")
    return tmp_path


def command(*arguments):
    return CliRunner().invoke(main, ["results", *map(str, arguments)])


def test_the_tables_are_printed_as_a_paper_has_them(run):
    shown = command(run)
    lines = [" ".join(line.split()) for line in shown.stdout.splitlines()]
    assert shown.exit_code == 0
    assert all(character.isprintable() for character in shown.stdout.replace("\n", ""))
    for line in (
        "change, mean (SD) -2.50 (0.012) -2.50 (0.012) -2.50 (0.012) 0.00",
        "change, median (Q1 to Q3) -3 (-4.5 to -) -3 (-4.5 to -) -3 (-4.5 to -)",
        "pulse, mean (SD) ≈140.6 (25) - - -",
        "missing 30 (33.3) - 30 to 120 (16.6 to 66.7) -",
        "odds: Logistic regression; outcome ill; 180 rows, 66 events",
        f"{MARKUP} 0.6931 0.2 2.00 (1.35 to 2.96) <0.001",
        "stage?[2J?=I reference 90",
        "stage?[2J?=II -0.6931 0.35 0.50 (0.25 to 0.99) 0.048 90 40",
        f"stage?[2J?={FORMULA} not estimable",
        f"warning: Separation: {FORMULA} cannot be estimated",
        "age -0.004 0.001 -0.0040 (-0.0060 to -0.0020) <0.001",
        "log-rank test: chi-square = 10.33, df = 2, p = 0.006",
        "arm rows events median time to event in days (95 % CI)",
        f"{MARKUP} 90 33 200 (150 to not reached)",
        "b 90 11 not reached",
        "c 90 0 withheld",
        "medians are rounded up, and their intervals outwards, by at most 10",
        f"{MARKUP} 250 between 0.25 and 0.51, no CI -",
        "yes 50 (31.3) 0 (0.0) - 0.63",
        "dose, mean (SD) 0.063 (0.00) 0.13 (0.00) - ∞",
        f"{MARKUP} 400 0.25 (0.15 to 0.30) 40",
        "on the held-out rows: auc 0.884",
        "+total: -3",
    ):
        assert line in lines


def test_a_curve_without_chosen_times_is_printed_by_its_steps(run):
    document = json.loads(results().to_json())
    del document["curves"]["curves"][0]["atTimes"]
    (run / "results.json").write_text(json.dumps(document))
    assert "b 300 0.70 (0.60 to 0.75) 40" in " ".join(command(run).stdout.split())


def test_a_narrow_interval_has_more_decimals(run):
    document = json.loads(results().to_json())
    document["odds"]["terms"] = [term("chol", -0.001662, 0.0003833)]
    (run / "results.json").write_text(json.dumps(document))
    assert "0.9983 (0.9976 to 0.9991)" in command(run).stdout


def test_results_without_a_site_say_so(run):
    document = json.loads(results().to_json())
    document["odds"]["problems"] = [{"reason": "AnalysesIncomplete", "message": "c-0 is missing"}]
    (run / "results.json").write_text(json.dumps(document))
    assert "warning: AnalysesIncomplete: c-0 is missing\n" in command(run / "results.json").stdout


def test_json_is_what_the_file_has(run):
    assert json.loads(command(run / "results.json", "--json").stdout) == json.loads(results().to_json())


def test_files_have_all_digits_and_the_problems(run):
    assert command(run, "-o", run / "new" / "tables").exit_code == 0
    written = {file.name: file for file in (run / "new" / "tables").iterdir()}
    assert set(written) == {
        *(
            "baseline.csv",
            "odds.csv",
            "odds_problems.csv",
            "linear.csv",
            "mine.csv",
            "baseline_total.csv",
            "curves_times.csv",
        ),
        *("curves.csv", "curves_groups.csv", "curves_tests.csv", "risk.csv", "risk_metrics.csv", "risk.xgboost.json"),
        *(f"{name}_summary.csv" for name in results().root if name != "mine"),
    }
    summary = pd.read_csv(written["odds_summary.csv"])
    assert summary[["outcome", "ratioName", "rows", "events"]].to_numpy().tolist() == [["ill", "Odds ratio", 180, 66]]
    assert {"eventValue", "eventReference", "sites"} < set(summary)
    odds = pd.read_csv(written["odds.csv"])
    terms = results().root["odds"].terms
    expected = [term.estimate for term in terms if term.estimate is not None]
    assert odds.estimate.dropna().tolist() == pytest.approx(expected, rel=1e-15)
    assert (odds.name.iloc[-1], odds.value[3]) == (LONG, f"'{FORMULA}")
    assert written["odds.csv"].read_bytes().startswith(b"\xef\xbb\xbf")
    assert pd.read_csv(written["baseline.csv"])["mean"][0] == -2.5
    assert json.loads(written["risk.xgboost.json"].read_text()) == results().root["risk"].model


@pytest.mark.parametrize("text", ["=1+1", "+49", "-2+3", "@A1", "\t1", "\r1", "  =1", "\u200b=1", "\uff1d1", "-1e3;=1"])
def test_text_that_a_spreadsheet_would_run_stays_text(text):
    lines = csv_text([{"text": text, "number": -1.5, "code": "-1", "inner": "a;=1"}]).splitlines(keepends=True)
    assert list(csv.reader(lines))[1] == [f"'{text}", "-1.5", "-1", "a;=1"]
    assert lines[-1].endswith(',-1.5,"-1","a;=1"\n')


def test_a_name_in_foreign_results_cannot_choose_the_file(tmp_path):
    (tmp_path / "results.json").write_text(AnalysesDocument({"../up": results().root["odds"]}).to_json(), "utf-8")
    refused = command(tmp_path, "-o", tmp_path / "tables")
    assert (refused.exit_code, [file.name for file in tmp_path.iterdir()]) == (1, ["results.json"])
    assert "not the name of an analysis" in refused.stderr


@pytest.mark.parametrize(
    ("file", "content", "given", "message"),
    [
        ("other", "", "", "nor the folder or archive of a run"),
        ("summary.json", record(1).model_dump_json(by_alias=True), "", "spec.analyses is not set"),
        ("results.json", "{", "", "is damaged"),
        ("a.tar", "text", "a.tar", "not a usable archive"),
        ("other", "", "a.tar", "nor the folder or archive of a run"),
    ],
    ids=["no run", "a run that trains", "damaged", "no archive", "no file"],
)
def test_what_has_no_results_is_refused_with_the_cause(tmp_path, file, content, given, message):
    (tmp_path / file).write_text(content)
    refused = command(tmp_path / given)
    assert refused.exit_code == 1
    assert message in refused.stderr


def test_python_gets_data_frames_with_the_users_own_text():
    frames = analysis_frames(results())
    odds = frames["odds"].set_index("name")
    assert odds.ratio[MARKUP] == pytest.approx(2)
    assert (odds.value.iloc[3], odds.standardError.dtype) == (FORMULA, float)
    assert frames["curves"].groupby("group").survival.min().to_dict() == {MARKUP: 0.25, "b": 0.7}


def test_the_result_of_a_run_has_the_tables_that_the_command_writes(run, tmp_path):
    result = RunResult(None, 0, 1.0, run, run / "model", run / "report", "", analyses=results().root)
    assert command(run, "-o", tmp_path / "tables").exit_code == 0
    assert set(result.tables) == {file.stem for file in (tmp_path / "tables").glob("*.csv")} >= {"odds", "curves"}


def test_without_pandas_the_tables_have_the_same_columns(monkeypatch):
    monkeypatch.setitem(sys.modules, "pandas", None)
    assert analysis_frames(results())["curves_tests"]["chiSquare"] == [10.33, 20]


def test_a_federation_in_a_cluster_has_its_results_so_far(server, metisfl, tmp_path):
    spec = {"analyses": [{"name": "odds"}, {"name": "later"}]}
    server.answers = {
        OBJECT: (200, {"Content-Type": "application/json"}, json.dumps({"spec": spec}).encode()),
        PROXY.replace("archive", "analyses"): (200, {}, results().to_json().encode()),
    }
    shown = metisfl("results", "digits")
    assert (shown.exit_code, shown.stderr.splitlines()[0]) == (0, "warning: these analyses have no result: later")
    assert "2.00 (1.35 to 2.96)" in shown.stdout
    assert metisfl("results", "digits", "--publication", "-o", str(tmp_path / "paper")).exit_code == 0
    assert "no estimates: empty, later" in (tmp_path / "paper/index.html").read_text(encoding="utf-8")


def test_the_archive_of_a_federation_that_trains_has_no_results(tmp_path):
    (tmp_path / "digits.tar").write_bytes(CONTENT)
    assert "spec.analyses is not set" in command(tmp_path / "digits.tar").stderr


def test_the_publication_of_an_earlier_run_is_written_beside_the_results_of_the_team(run):
    assert "for the study's team" in command(run).stderr
    for _ in range(2):
        shown = command(run, "--publication", "--json")
        assert json.loads(shown.stdout) == json.loads((run / "publication/results.json").read_text(encoding="utf-8"))
    assert "cannot be rounded: mine" in shown.stderr
    assert list(pd.read_csv(run / "publication/curves_groups.csv").events) == [33, 11, 0]
    assert "0.259" not in (run / "publication/index.html").read_text(encoding="utf-8")


def test_a_table_that_an_earlier_publication_had_and_this_one_lacks_is_removed(run):
    command(run, "--publication")
    stale = run / "publication/curves_rounded.csv"
    stale.write_bytes((run / "publication/curves.csv").read_bytes())
    assert (command(run, "--publication").exit_code, stale.exists()) == (0, False)


def test_coded_values_are_printed_with_their_labels(run):
    document = json.loads(results().to_json())
    document["baseline"]["labels"] = {
        "arm": {"valueLabels": {"-1": "Placebo"}},
        "smokes": {"valueLabels": {"yes": "Daily"}},
    }
    (run / "results.json").write_text(json.dumps(document))
    text = " ".join(command(run).stdout.split())
    assert all(each in text for each in ("Placebo (n = 90)", "Daily 50 (31.3)"))


def test_a_publication_neither_replaces_nor_joins_exact_results(run):
    command(run, "-o", run / "tables")
    for folder in (run, run / "tables"):
        assert "choose an empty or new folder" in command(run, "--publication", "-o", folder).stderr
    assert (run / "results.json").read_text(encoding="utf-8") == results().to_json()


def test_a_table_that_is_now_left_out_is_removed_from_an_earlier_publication(run):
    tables = {"everybody": patients(), "adults": patients()[1:]}
    team = {name: analyse(rows, type="Table", columns=["arm"]) for name, rows in tables.items()}
    (run / "results.json").write_text(AnalysesDocument({"adults": team["adults"]}).to_json())
    command(run, "--publication")
    assert (run / "publication/adults.csv").exists()
    (run / "results.json").write_text(AnalysesDocument(team).to_json())
    assert "together with everybody: adults" in command(run, "--publication").stderr
    assert list(run.glob("publication/adults*")) == []


def test_statistics_with_a_lowered_min_count_have_no_publication(tmp_path):
    few = statistics(NUMBER, np.arange(203.0)).model_copy(update={"min_count": 4})
    made = record().model_copy(update={"statistics": few})
    (tmp_path / "summary.json").write_text(made.model_dump_json(by_alias=True), encoding="utf-8")
    refused = command(tmp_path, "--publication")
    assert (refused.exit_code, "because table.minCount is 4" in refused.stderr) == (1, True)
    assert not (tmp_path / "publication").exists()


def test_a_run_with_only_statistics_has_a_publication(tmp_path):
    made = record().model_copy(update={"statistics": statistics(NUMBER, np.arange(203.0))})
    (tmp_path / "summary.json").write_text(made.model_dump_json(by_alias=True), encoding="utf-8")
    assert command(tmp_path, "--publication").exit_code == 0
    (column,) = pd.read_csv(tmp_path / "publication/statistics.csv").to_dict("records")
    assert (column["count"], column["mean"], column["deviation"]) == (203, 101, 58.6)
