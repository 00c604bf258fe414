"""`metisfl compare`."""

import json
import re
import statistics

import pytest
from click.testing import CliRunner

from metisfl_cli.main import main
from tests.support.local_samples import record
from tests.support.written_runs import MARKUP, write_run


@pytest.fixture
def compare(tmp_path, monkeypatch):
    monkeypatch.setenv("COLUMNS", "100")
    return lambda *runs: CliRunner().invoke(main, ["compare", *map(str, runs), "-o", str(tmp_path / "page.html")])


def test_only_fields_that_differ_are_shown_and_secrets_are_hidden(tmp_path, compare):
    one = write_run(tmp_path / "a" / "out", 3, transport={"codec": "Float32"})
    changes = {"transport": {"codec": "Int8"}, "controller": {"env": [{"name": "KEY", "value": "hunter2"}]}}
    result = compare(one, write_run(tmp_path / MARKUP / "out", 5, **changes) / "summary.json")
    rows = [re.split(r"\s{2,}", line.strip()) for line in result.output.splitlines()]
    assert rows[0] == ["a/out", f"{MARKUP}/out"]
    assert [row[0] for row in rows[1:4]] == ["controller.env.KEY.value", "transport.codec", ""]
    assert ["transport.codec", "Float32", "Int8"] in rows
    assert ["controller.env.KEY.value", "–", "…"] in rows
    assert ["rounds", "3", "5"] in rows
    page = (tmp_path / "page.html").read_text()
    assert "hunter2" not in page + result.output
    assert "<img" not in page


def test_curves_add_up_time_and_traffic(tmp_path, compare):
    assert "all fields of spec are the same" in compare(write_run(tmp_path / "a", 3)).output
    data = json.loads(re.search(r'id="data">(.*?)</script>', (tmp_path / "page.html").read_text())[1])
    each = record(3).rounds[0].bytes_sent + record(3).rounds[0].bytes_received
    points = [(point["round"], point["seconds"], point["bytes"]) for point in data["curves"]["accuracy"][0]]
    assert points == [(n, 2 * n, each * n) for n in range(4)]


@pytest.mark.parametrize(("content", "message"), [(None, "has no summary.json"), ("{}", "is damaged"), ("", "damaged")])
def test_a_folder_that_is_not_a_run_is_named(tmp_path, compare, content, message):
    if content is not None:
        (tmp_path / "summary.json").write_text(content)
    result = compare(tmp_path)
    assert result.exit_code == 2
    assert message in result.output


def seeded_run(folder, seed, rounds=3, codec="Float32", edit=lambda summary: None):
    """A run whose accuracy is seed / 10 in every version."""
    file = write_run(folder, rounds, training={"seed": seed}, transport={"codec": codec}) / "summary.json"
    summary = json.loads(file.read_text(encoding="utf-8-sig"))
    for holder in (summary["document"], *summary["models"], *summary["rounds"]):
        for metric in holder["metrics"]:
            metric["value"] = seed / 10
    edit(summary)
    file.write_text(json.dumps(summary))
    return folder


def test_runs_that_differ_only_in_their_seeds_have_a_mean_and_a_spread(tmp_path, compare):
    runs = [seeded_run(tmp_path / f"plain-{seed}", seed, rounds=2 + seed) for seed in (1, 2, 6)]
    runs.insert(1, seeded_run(tmp_path / "int8", 1, codec="Int8"))
    rows = [re.split(r"\s{2,}", line.strip()) for line in compare(*runs).output.splitlines()]
    assert rows[0] == ["plain-1 +2", "int8"]
    assert ["training.seed", "1, 2, 6", "1"] in rows
    assert ["runs", "3", "1"] in rows
    assert ["rounds", "5 ± 2.6", "3"] in rows
    assert ["accuracy (mean over sites)", "0.3 ± 0.26", "0.1"] in rows

    data = json.loads(compare(*runs, "--json").stdout)
    deviation = pytest.approx(statistics.stdev([0.1, 0.2, 0.6]))
    assert [group["runs"] for group in data["groups"]] == [["plain-1", "plain-2", "plain-6"], ["int8"]]
    accuracy = data["groups"][0]["metrics"]["accuracy (mean over sites)"]
    assert accuracy == {"mean": pytest.approx(0.3), "deviation": deviation, "values": [0.1, 0.2, 0.6]}
    curve = [(point["round"], point["value"], point["deviation"]) for point in data["curves"]["accuracy"][0]]
    assert curve == [(number, pytest.approx(0.3), deviation) for number in range(4)]


def test_a_result_that_a_site_has_not_evaluated_is_marked(tmp_path, compare):
    def leave_out_a_site(summary):
        for metric in summary["document"]["metrics"]:
            metric["examples"] = 270

    whole, partial = seeded_run(tmp_path / "a", 1), seeded_run(tmp_path / "b", 1, edit=leave_out_a_site)
    rows = [re.split(r"\s{2,}", line.strip()) for line in compare(whole, partial).output.splitlines()]
    assert ["incomplete metrics", "–", "on 270 of 360 held-out examples"] in rows
    assert "incomplete" not in compare(whole).output


@pytest.mark.parametrize(
    ("seed", "edit"),
    [
        (1, lambda summary: None),
        (2, lambda summary: summary.update(final=False)),
        (2, lambda summary: summary.update(population={"maxConnected": 5})),
        (2, lambda summary: summary["document"]["learners"][0].update(codeSha256="other")),
    ],
    ids=["same seed", "interrupted", "population", "code"],
)
def test_runs_that_may_differ_in_more_than_their_seeds_stay_apart(tmp_path, compare, seed, edit):
    runs = seeded_run(tmp_path / "a", 1), seeded_run(tmp_path / "b", seed, edit=edit)
    assert json.loads(compare(*runs, "--json").stdout)["runs"] == ["a", "b"]


def test_the_table_of_many_runs_fits_the_terminal(tmp_path, compare):
    names = [f"variant-{number:02}" for number in range(12)]
    runs = [write_run(tmp_path / name, 3, learner={"parameters": {"text": f"{name} " * 12}}) for name in names]
    table = compare(*runs).output.partition("curves:")[0]
    assert max(map(len, table.splitlines())) <= 100
    assert [table.count(name) for name in names] == [13] * 12


def test_two_runs_stay_side_by_side_if_their_cells_can_be_wrapped(tmp_path, compare):
    runs = [write_run(tmp_path / name, 3, learner={"parameters": {"text": f"{name} " * 12}}) for name in ("one", "two")]
    lines = compare(*runs).output.partition("curves:")[0].splitlines()
    assert lines[0].split() == ["one", "two"]
    assert max(map(len, lines)) <= 100


@pytest.mark.parametrize(("runs", "cell"), [(1, "0.1 (noise ± 0.02)"), (4, "0.25 ± 0.13 (noise ± 0.01)")])
def test_private_metrics_have_their_errors_and_their_epsilon(tmp_path, compare, runs, cell):
    def add_noise(summary):
        summary["document"]["privacy"] = {"unit": "Example", "epsilon": 3, "budget": 3, "delta": 1e-5}
        for holder in (summary["document"], *summary["models"], *summary["rounds"]):
            for metric in holder["metrics"]:
                metric["error"] = 0.02

    output = compare(*(seeded_run(tmp_path / str(seed), seed + 1, edit=add_noise) for seed in range(runs))).output
    assert all(text in output for text in (cell, "ε 3 of 3 for each example", "noise ± is the standard error"))
