"""`metisfl submit` without a cluster."""

import base64
import hashlib
import io
import os
import random
import zipfile
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner, Result

from metisfl.federation.source import is_pinned
from metisfl.spec import parse_federation
from metisfl.workspace import ARCHIVE
from metisfl_cli.main import main
from tests.unit.submission.conftest import FEDERATION, Write


def submit(folder: Path, *options: str) -> Result:
    return CliRunner().invoke(main, ["submit", str(folder), *options], catch_exceptions=False)


def objects(folder: Path, *options: str) -> list[dict[str, Any]]:
    result = submit(folder, "--dry-run", *options)
    assert result.exit_code == 0, result.output
    return list(yaml.safe_load_all(result.stdout))


def files_in(source: dict[str, Any]) -> dict[str, bytes]:
    with zipfile.ZipFile(io.BytesIO(base64.b64decode(source["binaryData"][ARCHIVE]))) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def test_a_dry_run_prints_the_objects_and_lists_the_files(project: Write) -> None:
    sent = {"learner.py": b"import pkg.a", "pkg/a.py": b"A = 1", "requirements.txt": b"pluggy"}
    folder = project(sent | {"table.csv": "1", "plot.py": ""})
    source, federation = objects(folder, "-n", "lab")
    assert is_pinned(source)
    assert files_in(source) == sent
    assert federation["spec"]["learner"]["sourceRef"] == {"name": source["metadata"]["name"]}
    assert parse_federation(federation).metadata.namespace == source["metadata"]["namespace"] == "lab"
    listing = submit(folder, "--dry-run").stderr
    assert "  pkg/a.py\n" in listing
    assert "  table.csv (data" in listing
    assert "  plot.py (neither imported nor in learner.files)" in listing
    assert "pods install pluggy==" in listing


def test_an_initial_model_of_the_project_is_mounted_from_a_claim(project: Write) -> None:
    text = FEDERATION + "  initialModel: {from: File, file: base.safetensors}"
    folder = project({"federation.yaml": text, "base.safetensors": "weights"})
    spec = objects(folder)[-1]["spec"]
    (volume,), (mount,) = spec["controller"]["volumes"], spec["controller"]["volumeMounts"]
    assert spec["initialModel"]["file"] == f"{mount['mountPath']}/base.safetensors"
    assert spec["initialModel"]["sha256"] == hashlib.sha256(b"weights").hexdigest()
    listing = submit(folder, "--dry-run").stderr
    assert f"base.safetensors --claim {volume['persistentVolumeClaim']['claimName']} --create 1Gi" in listing
    assert "not sent" not in listing


def test_only_the_index_and_the_shards_of_a_model_are_copied(project: Write) -> None:
    index = '{"weight_map": {"a": "2.safetensors", "b": "1.safetensors"}}'
    model = {"model.safetensors.index.json": index, "1.safetensors": "one", "2.safetensors": "two", "old.bin": ""}
    text = FEDERATION + "  initialModel: {from: File, file: base}"
    folder = project({"federation.yaml": text, **{f"base/{name}": content for name, content in model.items()}})
    initial = objects(folder)[-1]["spec"]["initialModel"]
    assert initial["file"] == "/submitted-model/model.safetensors.index.json"
    assert initial["sha256"] == hashlib.sha256(b"onetwo").hexdigest()
    listing = submit(folder, "--dry-run").stderr
    assert [name for name in model if f"{name} --claim" not in listing] == ["old.bin"]

    (folder / "base" / "2.safetensors").unlink()
    assert "2.safetensors, which does not exist" in submit(folder, "--dry-run").stderr


def test_only_other_content_gives_another_config_map(project: Write) -> None:
    folder = project({})
    before = objects(folder)[0]
    project({"federation.yaml": FEDERATION + "  termination: {maxRounds: 50}\n"})
    os.utime(folder / "learner.py", (1e9, 1e9))
    assert objects(folder)[0] == before
    project({"learner.py": "import os\n"})
    assert objects(folder)[0]["metadata"]["name"] != before["metadata"]["name"]


def test_code_in_the_federation_file_is_sent_as_a_local_run_uses_it(project: Write) -> None:
    text = FEDERATION.replace('Clinic"}', 'Clinic", sourceRef: {name: code}}')
    text += "---\n{kind: ConfigMap, metadata: {name: code}, data: {learner.py: embedded}}"
    text += "\n---\n{kind: PersistentVolumeClaim, metadata: {name: scans}}"
    folder = project({"federation.yaml": text})
    assert files_in(objects(folder)[0]) == {"learner.py": b"embedded"}
    assert "with kubectl: PersistentVolumeClaim scans\n" in submit(folder, "--dry-run").stderr
    project({"federation.yaml": text.replace("embedded", "'DB_PASS = \"made-up-word\"'")})
    assert "nothing is sent, because learner.py may contain a key" in submit(folder, "--dry-run").stderr


@pytest.mark.parametrize("is_mounted", [False, True])
def test_data_outside_of_the_project_is_listed_unless_it_is_mounted(
    project: Write, tmp_path_factory: pytest.TempPathFactory, is_mounted: bool
) -> None:
    data = tmp_path_factory.mktemp("photos")
    mounts = f"[{{mountPath: {data}}}]" if is_mounted else "[]"
    group = f"{{name: a, parameters: {{data: {data}}}, volumeMounts: {mounts}}}"
    result = submit(project({"federation.yaml": FEDERATION.replace("{name: a}", group)}), "--dry-run")
    assert result.exit_code == 0
    assert (f"not sent: {data}, which is outside of the project" in result.stderr) is not is_mounted


@pytest.mark.parametrize("value", ["data/a.csv", "./data/", "data/../data/a.csv"])
def test_data_that_a_parameter_names_must_be_mounted_or_included(project: Write, value: str) -> None:
    named = FEDERATION.replace("{name: a}", f"{{name: a, parameters: {{table: {value}}}}}")
    folder = project({"federation.yaml": named, "data/a.csv": "1"})
    refused = submit(folder, "--dry-run")
    assert (refused.exit_code, refused.stdout) == (1, "")
    assert f"parameter table of group a names {value}, which is not sent" in refused.stderr
    assert "data/a.csv" in files_in(objects(folder, "--include", "data")[0])
    project({"federation.yaml": named.replace("name: a,", "name: a, volumeMounts: [{mountPath: /workspace/data}],")})
    assert "data/a.csv" not in files_in(objects(folder)[0])


@pytest.mark.parametrize("value", ["corpus", "corpus/"])
def test_a_folder_that_a_parameter_names_is_not_sent_in_part(project: Write, value: str) -> None:
    named = FEDERATION.replace("{name: a}", f"{{name: a, parameters: {{texts: {value}, model: net}}}}")
    files = {"corpus/short.txt": "a", "corpus/long.txt": "a" * 200_000, "corpus/README.md": ""}
    folder = project({"federation.yaml": named, "net/layers.py": "", "net/picture.png": "", **files})
    refused = submit(folder, "--dry-run")
    assert refused.exit_code == 1
    assert f"parameter texts of group a names {value}, " in refused.stderr
    project({"federation.yaml": named.replace("{entrypoint:", "{files: [corpus], entrypoint:")})
    assert f"names {value}, of which corpus/long.txt is not sent" in submit(folder, "--dry-run").stderr
    assert files.keys() <= files_in(objects(folder, "--include", value)[0]).keys()


def test_small_files_are_data_if_a_volume_or_the_parameter_data_says_so(project: Write) -> None:
    groups = "{name: a, volumeMounts: [{mountPath: /workspace/records}]}, "
    groups += "{name: b, external: true, maxLearners: 1, parameters: {data: b.json}}"
    text = FEDERATION.replace("{name: a}", groups).replace("{entrypoint:", "{files: ['**'], entrypoint:")
    folder = project({"federation.yaml": text, "records/a.json": "[]", "b.json": "[]", "settings.json": "{}"})
    assert files_in(objects(folder)[0]).keys() == {"learner.py", "settings.json"}


@pytest.mark.parametrize(
    ("files", "words"),
    [
        ({".gitignore": "learner.py"}, "learner.py is not sent (in .gitignore)"),
        ({"federation.yaml": FEDERATION + "  initialModel: {from: File, file: m.safetensors}"}, "pod has no m.safe"),
        ({"federation.yaml": FEDERATION + "  rounds: 3"}, "federation.yaml: spec.rounds"),
    ],
)
def test_what_would_fail_in_pods_is_refused(project: Write, files: dict[str, str], words: str) -> None:
    refused = submit(project(files), "--dry-run")
    assert refused.exit_code == 1
    assert words in refused.stderr


def test_above_the_limit_the_dockerfile_is_printed(project: Write) -> None:
    folder = project({"big/words.bin": random.Random(0).randbytes(1_100_000), "a.csv": "", "requirements.txt": "click"})
    refused = submit(folder, "--dry-run", "--include", "big")
    assert refused.exit_code == 1
    assert "the largest are big/words.bin (1.0 MiB)" in refused.stderr
    dockerfile = submit(folder, "--dockerfile", "--include", "big").stdout
    assert dockerfile in refused.stderr
    assert dockerfile.splitlines()[1:] == [
        "WORKDIR /workspace",
        'COPY --chown=10001:10001 ["big/words.bin", "./big/"]',
        'COPY --chown=10001:10001 ["learner.py", "requirements.txt", "./"]',
        "RUN pip install -r requirements.txt",
        "ENV PYTHONPATH=/workspace",
    ]
    (federation,) = objects(folder, "--from-image", "example.test/clinic:1")
    assert federation["spec"]["learnerGroups"] == [{"name": "a", "image": "example.test/clinic:1"}]


@pytest.mark.parametrize(
    ("text", "group", "options"),
    [
        ("-e ./tool\ntorchvision", "{name: a}", " --extra-index-url https://download.pytorch.org/whl/cpu"),
        ("opacus", "{name: a}", " --extra-index-url https://download.pytorch.org/whl/cpu"),
        ("torchvision", "{name: a, image: cuda}", ""),
        ("-r absent.txt", "{name: a}", ""),
    ],
)
def test_an_image_that_starts_from_the_default_one_gets_cpu_builds(
    project: Write, text: str, group: str, options: str
) -> None:
    folder = project({"requirements.txt": text, "federation.yaml": FEDERATION.replace("{name: a}", group)})
    assert f"RUN pip install -r requirements.txt{options}\n" in submit(folder, "--dockerfile").stdout


def test_the_controller_gets_the_projects_own_rule(project: Write) -> None:
    text = FEDERATION + "  aggregation: {rule: Custom, custom: {entrypoint: 'rules:Mine'}}"
    folder = project({"federation.yaml": text, "rules.py": "RULE = 1", "pkg/rules.py": "", "settings.json": "{}"})
    _, source, federation = objects(folder)
    assert source["data"] == {"learner.py": "import json\n", "rules.py": "RULE = 1"}
    assert federation["spec"]["controller"]["sourceRef"] == {"name": source["metadata"]["name"]}
    project({"federation.yaml": text.replace("rules:", "pkg.rules:")})
    assert "pkg.rules is not one that is sent" in submit(folder, "--dry-run").stderr


def test_a_study_without_a_learner_section_gets_its_source(project: Write) -> None:
    spec = {
        "table": {"columns": [{"name": "age"}]},
        "analyses": [{"name": "ages", "type": "Table"}],
        "learnerGroups": [{"name": "a", "parameters": {"data": "a.csv"}}],
    }
    study = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "study"}, "spec": spec}
    folder = project({"federation.yaml": yaml.safe_dump(study), "a.csv": "age\n1\n"})
    source, federation = objects(folder, "--include", "*.csv")
    assert federation["spec"]["learner"] == {"sourceRef": {"name": source["metadata"]["name"]}}
