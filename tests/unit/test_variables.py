"""Every METISFL_ name in the repository is defined in metisfl.variables, with the default that it has."""

import os
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest

from hack._generate import settings_docs
from metisfl.variables import ControllerVariable, LearnerVariable, OperatorVariable, Variable
from metisfl_controller.settings import Settings as ControllerSettings
from metisfl_learner.process.settings import Settings as LearnerSettings
from metisfl_operator.settings import Settings as OperatorSettings

ROOT = Path(__file__).parents[2]
PROCESSES = (ControllerVariable, LearnerVariable, OperatorVariable)
OF_DEVELOPMENT = re.compile(r"METISFL_(TEST|REQUIRE)_[A-Z]+|METISFL_(CLUSTER_HOME|KUBERNETES_VERSION|COMPARE_RUN)")
"""Read by tests, hack/ and benchmarks/, not by the product."""

REQUIRED = {
    ControllerVariable: {"METISFL_FEDERATION_FILE": "/f.yaml", "METISFL_STATE_DIR": "/state"},
    LearnerVariable: {
        "METISFL_CONTROLLER": "host:1",
        "METISFL_ENTRYPOINT": "mine:Mine",
        "METISFL_LEARNER_GROUP": "a",
    },
    OperatorVariable: {"METISFL_CONTROLLER_IMAGE": "c:1", "METISFL_LEARNER_IMAGE": "l:1"},
}
PARSE: dict[type[Variable], Callable[[Mapping[str, str]], object]] = {
    ControllerVariable: ControllerSettings.parse,
    LearnerVariable: lambda given: LearnerSettings.from_environment({"METISFL_POD_NAME": "a-0", **given}),
    OperatorVariable: OperatorSettings.from_environment,
}


def names_in(file: Path) -> set[str]:
    # The option of `kubectl set env` has only the beginning of a name.
    return set(re.findall(r"(?<!--prefix=)\bMETISFL_\w+", file.read_text(encoding="utf-8", errors="ignore")))


def files() -> Iterator[Path]:
    for folder, folders, names in os.walk(ROOT):
        folders[:] = [
            name
            for name in folders
            if name in (".ci", ".github") or not (name.startswith(".") or name in ("__pycache__", "build", "dist"))
        ]
        yield from (Path(folder, name) for name in names)


def test_every_name_in_the_repository_is_defined() -> None:
    defined = {str(variable) for process in PROCESSES for variable in process}
    found = {file.relative_to(ROOT): names_in(file) for file in files()}
    assert set().union(*found.values()) >= {name for name in defined if name.startswith("METISFL_")}
    unknown = {
        str(file): sorted(name for name in names - defined if not OF_DEVELOPMENT.fullmatch(name))
        for file, names in found.items()
    }
    assert {file: names for file, names in unknown.items() if names} == {}, "not in core/metisfl/variables.py"


@pytest.mark.parametrize(
    ("file", "process"),
    [
        ("Dockerfile.controller", ControllerVariable),
        ("Dockerfile.learner", LearnerVariable),
        ("Dockerfile.operator", OperatorVariable),
        ("charts/metisfl/templates/deployment.yaml", OperatorVariable),
        ("charts/metisfl-site/templates/statefulset.yaml", LearnerVariable),
        ("manifests/operator/deployment.yaml", OperatorVariable),
        ("driver/metisfl_driver/cluster/operator.yaml", OperatorVariable),
    ],
)
def test_images_and_charts_set_what_their_process_reads(file: str, process: type[Variable]) -> None:
    names = names_in(ROOT / file)
    assert names
    assert names <= set(process)


@pytest.mark.parametrize("process", PROCESSES)
def test_defaults_are_those_of_the_process(process: type[Variable]) -> None:
    """A default that is a value has the effect of leaving the variable out."""
    required, parse = REQUIRED[process], PARSE[process]
    values = {str(each): each.default.strip("`") for each in process if re.fullmatch("`[^`]+`", each.default)}
    assert values
    for name, value in values.items():
        assert parse({**required, name: value}) == parse(required), name


@pytest.mark.parametrize("process", PROCESSES)
def test_required_variables_are_required(process: type[Variable]) -> None:
    required, parse = REQUIRED[process], PARSE[process]
    assert {str(each) for each in process if each.default == "required"} == set(required)
    for name in required:
        with pytest.raises(ValueError, match=f"{name} is not set"):
            parse({other: value for other, value in required.items() if other != name})


def test_the_page_is_up_to_date() -> None:
    page = settings_docs.page()
    assert (ROOT / "docs" / "reference" / "settings.md").read_text() == page, "stale: run hack/settings-docs"
