"""A project whose learners run a script."""

import pytest
from click.testing import CliRunner

from metisfl_cli.commands.new import new
from metisfl_driver.submission.project import Project, SubmissionError


def test_the_script_is_sent_and_data_that_its_command_names_is_missed(tmp_path):
    assert CliRunner().invoke(new, [str(tmp_path), "--framework", "script"]).exit_code == 0
    assert "train.py" in Project.read(tmp_path).selection.sent
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "rows.csv").write_text("a\n1\n")
    file = tmp_path / "federation.yaml"
    file.write_text(file.read_text().replace("[python, train.py]", "[python, train.py, data/rows.csv]"))
    with pytest.raises(
        SubmissionError, match=r"learner\.command of group site names data/rows\.csv, which is not sent"
    ):
        Project.read(tmp_path)
