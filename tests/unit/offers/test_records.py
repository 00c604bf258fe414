"""An offer sends no rows by accident."""

import io
import json
import random
import zipfile

import pytest
import yaml

from metisfl.project import file_rules
from metisfl.project.records import looks_like_records
from metisfl.spec import parse_federation
from metisfl_cli.offer_making import OfferedCode, OfferedFederation
from metisfl_driver.submission import SubmissionError
from metisfl_driver.submission.sending import SubmitArguments


def forms(seed, count):
    chance = random.Random(seed)
    names = ["Ann Lee", "Bo", "Müller, Eva", "O'Neil"]
    rows = [{"name": chance.choice(names), "age": chance.randint(20, 90), "ill": chance.random()} for _ in range(count)]
    cells = [list(rows[0]), *(list(row.values()) for row in rows)]
    for number, mark in enumerate(",;\t|"):
        yield f"{number}.txt", "\r\n".join(mark.join(f'"{cell}"' for cell in row) for row in cells)
    yield "aligned.txt", "\n".join("".join(f"{cell:<24}" for cell in row) for row in cells)
    yield "spaces.txt", "\n".join(f"{row['age']} {row['ill']}" for row in rows)
    yield "words.txt", "\n".join(f"{chance.choice('fm')},{chance.choice(['yes', 'no'])}" for _ in rows)
    yield "misnamed.yaml", "\n".join(f"{row['age']},{row['ill']}" for row in rows)
    yield "objects.json", json.dumps({"export": {"patients": rows}})
    yield "lists.json", json.dumps(cells)
    yield "lines.json", "\n".join(map(json.dumps, rows))
    yield "columns.json", json.dumps({key: [row[key] for row in rows] for key in rows[0]})
    yield "pandas.json", json.dumps({key: {at: row[key] for at, row in enumerate(rows)} for key in rows[0]})
    yield "by-id.yaml", yaml.safe_dump({f"p{at}": row for at, row in enumerate(rows)})
    yield "rows.toml", "".join(f"[[patient]]\nage = {row['age']}\nill = {row['ill']}\n" for row in rows)
    yield "rows.ini", "".join(f"[p{at}]\nage = {row['age']}\nill = {row['ill']}\n" for at, row in enumerate(rows))
    yield "blocks.txt", "\n".join(f"Full name: {row['name']}\nage: {row['age']}\n" for row in rows)
    yield "elements.txt", "".join(f"<p><age>{row['age']}</age><ill>{row['ill']}</ill></p>" for row in rows)
    yield "attributes.txt", "".join(f'<p age="{row["age"]}" ill="{row["ill"]}"/>' for row in rows)
    patients = "".join(f'<Patient>\n <age value="{row["age"]}"/>\n</Patient>\n' for row in rows)
    yield "bundle.xml", f'<?xml version="1.0"?>\n<Bundle>\n{patients}</Bundle>'
    yield "cut.json", json.dumps(rows)[:-3]
    yield "cut-indented.json", json.dumps({"patients": rows}, indent=2)[:-15]
    yield "jq.json", "\n".join(json.dumps(row, indent=2) for row in rows)
    yield "ages.json", json.dumps([row["age"] for row in rows] * 4)
    yield "named-ages.json", json.dumps({"ward": 3, "ages": [row["age"] for row in rows] * 4})
    yield "embedded.json", json.dumps({"csv": "".join(f"{row['age']},{row['ill']}\n" for row in rows)})
    yield "nested.yaml", yaml.safe_dump([{**row, "codes": ["C18", "I10"]} for row in rows])
    yield "inline.yaml", yaml.safe_dump({"dataset": {"_target_": "Dataset", "data": rows}})
    yield "printed.txt", repr(rows)
    yield "nested.json", json.dumps({"total": count, "entry": [{"id": at, "is": row} for at, row in enumerate(rows)]})
    yield "wrapped.json", json.dumps({"total": count, "entry": [{"resource": row} for row in rows]})
    yield "titled.txt", "Export of Monday\n" + "\n".join(f"{row['age']};{row['ill']}" for row in rows)
    yield "values.sql", "SELECT * FROM (VALUES\n" + ",\n".join(f"({row['age']}, {row['ill']})" for row in rows) + ")"
    yield "numbered.txt", "\n".join(f"#{at},{row['age']}" for at, row in enumerate(rows))
    yield "notes.txt", "\n".join(f'{row["age"]},{row["ill"]},"seen\nagain"' for row in rows)
    yield "dump.sql", "INSERT INTO p (age, ill)\nVALUES " + ",".join(f"({row['age']}, {row['ill']})" for row in rows)


@pytest.mark.parametrize(("seed", "count"), [(0, 5), (1, 6), (2, 40)])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_table_is_recognised_in_any_form(seed, count, encoding):
    assert [name for name, text in forms(seed, count) if not looks_like_records(name, text.encode(encoding))] == []


@pytest.mark.parametrize("count", [1, 2, 4])
def test_a_file_with_nothing_but_a_table_needs_only_one_record(count):
    few = {name: text for name, text in forms(0, count) if name[0].isdigit() or name in ("objects.json", "rows.toml")}
    assert [name for name, text in few.items() if not looks_like_records(name, text.encode())] == []


SETTINGS = {
    "hashes.txt": "".join(f"package-{each}==1.0 \\\n    --hash=sha256:{each}a\n    # via a, b\n" for each in range(9)),
    "layers.j2": "- name: {{ name }}\n  units: {{ units }}\n" * 9,
    "stages.yaml": yaml.safe_dump({name: dict.fromkeys("abcdef", 1) for name in ("train", "test")}),
    "layers.json": json.dumps({**dict.fromkeys("abcdefghijkl", 1), "layers": [{"in": 1, "out": 2}] * 5}),
    "notes.txt": "First, read this.\n" * 5 + "Then run it.\n" * 6,
    "backbone.yaml": "backbone:\n" + "  - [-1, 1, Conv, [64, 3]]\n" * 9,
    "evaluate.json": json.dumps({"transforms": [{"_target_": f"Step{each}", "keys": "image"} for each in range(9)]}),
    "callbacks.yaml": "- {_target_: EarlyStopping, monitor: loss}\n",
    "model.xml": '<model name="a"><rate>0.1</rate><epochs>3</epochs><layer units="8"/><layer units="4"/></model>',
    "commented.json": '{\n// tuned\n"rate": 0.1,\n"epochs": 3,\n}',
    "two.txt": "numpy>=1,<3\npandas>=2,<4\n",
    "flat.yaml": "rate: 0.1\nepochs: 3\n",
    "itself.yaml": "&a {b: *a}",
    "requirements.txt": "".join(f"package-{each}>={each}.0,<9 ; python_version > '3'\n" for each in range(9)),
    "config.json": json.dumps({"layers": [64, 32, 16, 8, 4, 2], "optimizer": {"rate": 0.1, "betas": [0.9, 0.99]}}),
    "config.yaml": "".join(f"option_{each}: {each}, or more\n" for each in range(9)),
    "setup.cfg": "[model]\n" + "".join(f"size_{each} = {each}, 2\n" for each in range(9)),
    "labels.txt": "cat\ndog\nbird\nfish\nhorse\nsheep\n",
    "cohort.sql": "SELECT\n" + "".join(f"  round(c{each}, 2) AS d{each},\n" for each in range(9)) + "  id FROM p;\n",
    "learner.py": "SIZES = [(1, 2), (3, 4), (5, 6), (7, 8), (9, 10)]\n",
}


def test_settings_and_queries_are_no_records():
    assert [name for name, text in SETTINGS.items() if looks_like_records(name, text.encode())] == []


def test_an_export_is_recognised_by_its_beginning_if_it_is_too_large_to_parse(tmp_path, monkeypatch):
    monkeypatch.setattr(file_rules, "_PARSED_BYTES", 1000)
    (export := tmp_path / "export.json").write_text(dict(forms(0, 100))["wrapped.json"])
    assert file_rules.has_records(export)


def test_records_are_only_offered_by_their_own_paths(staged):
    stage, table = staged(), dict(forms(0, 30))["objects.json"]
    (stage.project / "extra").mkdir()
    (stage.project / "extra" / "tried.json").write_text(table)
    (stage.project / "pasted.py").write_text(f"ROWS = {table}")
    (stage.project / "learner.py").write_text("import pasted")
    stage.prepare("one")
    printed = stage.send("one", "--dry-run", "--include", "extra")
    assert not list((stage.root / "inbox").iterdir())
    assert "code: learner.py, pasted.py\n" in printed
    assert "left out, because they look like rows of a table: extra/tried.json\n" in printed
    assert "which look like tables: pasted.py\n" in printed
    assert "which look like tables: extra/tried.json, " in stage.send("one", "--include", "extra/tried.json")
    assert "extra/tried.json" in stage.folder.study("one").offer.files


def test_only_the_offer_of_a_run_that_an_earlier_release_has_started_has_all_modules(staged):
    stage = staged()
    (stage.project / "plot.py").write_text("")
    (stage.project / "warehouse.py").write_text('DB_PASS = "made-up-word"')
    stage.prepare("one")
    assert "code: learner.py\n" in stage.send("one", "--dry-run")
    origin = stage.root / "one" / "origin.json"
    origin.write_text(json.dumps({"directory": str(stage.project), "project": str(stage.project)}))
    assert "code: learner.py, plot.py\n" in stage.send("one", "--dry-run")


def test_a_secret_in_the_config_map_of_a_federation_is_not_offered(staged):
    embedded = {"learner.py": 'DB_PASS = "made-up-word"'}
    source = OfferedFederation(parse_federation(staged().federation("one")), "uid", {}, embedded)
    with pytest.raises(SubmissionError, match=r"learner\.py may contain a key or password in line 1"):
        OfferedCode.of(source, None, ())


def test_submit_sends_included_ones_with_a_warning(staged):
    stage = staged()
    (stage.project / "tried.txt").write_text(dict(forms(0, 30))["0.txt"])
    (stage.project / "federation.yaml").write_text(yaml.safe_dump(stage.federation("one")))
    request = SubmitArguments(stage.project, (), ("tried.txt",), None, None)
    submission = request.submission(request.project(), None, None)
    (warning,) = (line for line in submission.listing() if "look like tables" in line)
    assert "tried.txt" in warning


def test_records_in_the_config_map_of_a_federation_are_not_offered(staged):
    table = dict(forms(0, 30))["objects.json"]
    embedded = {"learner.py": "class Mean: ...", "pasted.py": f"ROWS = {table}", "rows.json": table, "a.txt": "rate"}
    source = OfferedFederation(parse_federation(staged().federation("one")), "uid", {}, embedded)
    code = OfferedCode.of(source, None, ())
    assert sorted(zipfile.ZipFile(io.BytesIO(code.archive)).namelist()) == ["a.txt", "learner.py", "pasted.py"]
    assert list(code.left_out) == ["rows.json"]
