"""Only imported and listed files are submitted, offered, kept and exported, and they pass one test for secrets."""

import pickle
import sqlite3
from contextlib import closing
from fractions import Fraction

import pytest

from metisfl.project.exported_code import for_export
from metisfl.project.study import Study, kept_from
from metisfl.user_code.entrypoints import explain
from metisfl.user_code.kept_code import CodeCopy, CodeFiles, CodeHistory
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT
from metisfl.workspace import ARCHIVE
from metisfl_controller.state.code_copies import reduce_for_export
from metisfl_driver.submission import SubmissionError
from metisfl_driver.submission.files import select
from metisfl_driver.submission.objects import zipped
from tests.support.frozen_studies import frozen, spec_of, write

LOGIN = 'os.environ["PGPASSWORD"] = "made-up-word"'
NOTES = "# Ada Lovelace has withdrawn."
UNUSED = {"notes.py": NOTES, "nets/old.py": NOTES, "tools/warehouse.py": LOGIN}


@pytest.mark.parametrize(
    ("learner", "files"),
    [
        (
            {},
            {"learner.py": "def build():\n    from nets.small import Net", "nets/small.py": "", "nets/__init__.py": ""},
        ),
        ({}, {"learner.py": "import nets.small", "nets/small.py": "from .parts import *", "nets/parts.py": ""}),
        ({}, {"learner.py": "importlib.import_module('nets.small')", "nets/small.py": ""}),
        ({}, {"learner.py": "class Rule:\n    app = 'walk.server:app'", "walk/server.py": ""}),
        ({"files": ["nets/small.py"]}, {"learner.py": "", "nets/small.py": "import parts", "parts.py": ""}),
        ({"files": ["models"]}, {"learner.py": "", "models/a.py": "", "models/b/c.py": ""}),
        (
            {"command": ["python", "tools/train.py"]},
            {"tools/train.py": "import a", "tools/a.py": "import b", "b.py": ""},
        ),
        ({"command": ["python", "-m", "lab.train"]}, {"lab/train.py": "", "lab/__init__.py": "import a", "a.py": ""}),
        ({"command": ["sh", "start.sh"], "files": ["train.py"]}, {"train.py": "import a", "a.py": ""}),
    ],
)
def test_what_is_imported_or_listed_is_sent_and_kept_and_nothing_else(tmp_path, learner, files):
    write(tmp_path, files | UNUSED)
    selection = select(tmp_path, spec=spec_of(**learner))
    assert selection.sent.keys() == frozen(tmp_path, **learner).kept.files.keys() == files.keys()
    assert frozen(tmp_path, **learner).for_workers().keys() == files.keys()
    assert [warning for warning in selection.warnings if "computed" in warning] == []


def test_workers_get_only_the_imported_modules_and_packages_of_other_folders(tmp_path):
    project, library = tmp_path / "project", tmp_path / "library"
    own = {"learner.py": "import shared, models", "parts.py": ""}
    imported = {"shared.py": "import parts", "models/__init__.py": "", "models/lazy.py": ""}
    write(project, own | UNUSED)
    write(library, imported | UNUSED | {"unused/__init__.py": ""})
    assert Study.freeze(spec_of(), [project, library]).for_workers().keys() == own.keys() | imported.keys()


def test_an_included_or_embedded_module_brings_its_imports(tmp_path):
    write(tmp_path, {"extra.py": "import a", "a.py": "", "b.py": "", **UNUSED})
    assert select(tmp_path, ["extra.py"], spec_of(), {"learner.py": "import b"}).sent.keys() == {
        "extra.py",
        "a.py",
        "b.py",
    }


def test_a_notebooks_class_keeps_the_modules_that_its_pickle_names(tmp_path):
    write(tmp_path, {"fractions.py": "import parts", "parts.py": "", **UNUSED})
    embedded = {"learner.py": b"", "class.pickle": pickle.dumps(Fraction)}
    assert Study.freeze(spec_of(), [tmp_path], embedded).kept.files.keys() == {"learner.py", "fractions.py", "parts.py"}


@pytest.mark.parametrize(
    ("line", "learner", "expected"),
    [
        ("importlib.import_module(name)", {}, "if it needs any of nets/small.py, list them in learner.files"),
        ("sys.path.append('nets')", {}, "if it needs any of nets/small.py, list them in learner.files"),
        ("", {"command": ["make"]}, "if it starts one of learner.py, nets/small.py, list that in learner.files"),
        ("import local", {}, "the code imports local.py, which only learner.files or --include can send"),
    ],
)
def test_a_module_that_may_be_missed_is_named_before_anything_is_sent(tmp_path, line, learner, expected):
    write(tmp_path, {"learner.py": line, "nets/small.py": "", "local.py": "", ".gitignore": "local.py"})
    (warning,) = select(tmp_path, spec=spec_of(**learner)).warnings
    assert expected in warning
    assert not select(tmp_path, spec=spec_of(**learner, files=["nets", "local.py"])).warnings


def test_the_error_of_a_missing_module_says_where_to_list_it():
    assert "list it in learner.files" in explain(ModuleNotFoundError("No module named 'nets'", name="nets"))


@pytest.mark.parametrize("line", [LOGIN, f'login("hf_{"aB" * 17}")', 'DSN = "DRIVER=x;UID=me;PWD=made-up-word"'])
def test_a_secret_stops_a_submission_and_a_copy_until_its_line_is_accepted(tmp_path, line):
    write(tmp_path, {"learner.py": "import network", "network.py": f"import os\n{line}\n"})
    with pytest.raises(SubmissionError, match=r"network\.py may contain a key or password in line 2") as refusal:
        select(tmp_path, spec=spec_of())
    assert "made-up" not in str(refusal.value)
    assert not frozen(tmp_path).kept.files

    write(tmp_path, {"network.py": f"import os\n{line}  # pragma: allowlist secret\n"})
    assert select(tmp_path, spec=spec_of()).sent.keys() == frozen(tmp_path).kept.files.keys()
    assert "network.py" in frozen(tmp_path).kept.files

    write(tmp_path, {"network.py": f"import os\n{line}  # pragma: allowlist secret\n{line}"})
    assert "in line 3" in next(frozen(tmp_path).notes())


def stored(files, entrypoint="learner:Mine", parameters=(), **code):
    """Return a copy as release 0.11.0 has kept it."""
    modules = {name: text.encode() for name, text in files.items()}
    code = CodeFiles(sha256="ab", files=modules, **code)
    return CodeCopy(entrypoint=entrypoint, code=code, parameters={"site": dict(parameters)})


@pytest.mark.parametrize(
    ("needed", "more"),
    [
        ({"learner.py": "import net", "net.py": ""}, {}),
        ({"learner.py": "", "net.py": "import a", "a.py": ""}, {"settings": {"net.yaml": b"_target_: net.Small"}}),
        ({"learner.py": "", "net.py": ""}, {"parameters": {"model": "net:Small"}}),
        ({"lab/train.py": "import net", "lab/net.py": ""}, {"entrypoint": SCRIPT, "script": "lab/train.py"}),
    ],
)
def test_an_export_of_a_stored_run_has_only_what_its_model_may_need(needed, more):
    assert for_export(stored(needed | UNUSED, **more)) == stored(needed, **more)


@pytest.mark.parametrize(("line", "entrypoint"), [("importlib.import_module(name)", "learner:Mine"), ("", SCRIPT)])
def test_an_export_loses_no_module_of_a_stored_run_that_may_import_any(line, entrypoint):
    exported = for_export(stored({"learner.py": line, **UNUSED}, entrypoint))
    assert exported.code.files.keys() == {"learner.py", "notes.py", "nets/old.py"}


def test_an_export_has_no_code_if_the_learners_module_has_a_secret():
    assert for_export(stored({"learner.py": LOGIN, "net.py": ""})).code == CodeFiles(sha256="ab")


def test_an_export_keeps_a_listed_module_but_not_all_that_an_earlier_release_has_submitted(tmp_path):
    (tmp_path / ARCHIVE).write_bytes(zipped({"learner.py": b"", "notes.py": NOTES.encode()}))
    for spec, expected in ((spec_of(), {"learner.py"}), (spec_of(files=["notes.py"]), {"learner.py", "notes.py"})):
        assert for_export(CodeCopy.of(spec, kept_from(spec, [tmp_path])[0])).code.files.keys() == expected


def test_each_copy_in_an_exported_history_is_reduced():
    with closing(sqlite3.connect(":memory:")) as history:
        history.execute("CREATE TABLE code_copies (first_round, document)")
        for first_round in (1, 4):
            document = stored({"learner.py": f"# {first_round}", **UNUSED}).to_json()
            history.execute("INSERT INTO code_copies VALUES (?, ?)", (first_round, document))
        reduce_for_export(history)
        assert CodeHistory.read(history).copies == {each: stored({"learner.py": f"# {each}"}) for each in (1, 4)}
