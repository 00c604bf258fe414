"""`metisfl compare`."""

from __future__ import annotations

import json
import re

import pytest
from click.testing import CliRunner

from metisfl_cli.main import main
from tests.support.local_samples import record
from tests.support.written_runs import MARKUP, write_run


@pytest.fixture
def compare(tmp_path):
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
