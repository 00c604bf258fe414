"""The command line as its users type it."""

import re
import subprocess
import sys
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner, Result

from metisfl import __version__
from metisfl.host.disks import DiskError
from metisfl_cli.main import main

EXAMPLES = Path(__file__).parents[3] / "examples"


def metisfl(*arguments: str) -> Result:
    result = CliRunner().invoke(main, list(arguments))
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def test_the_version() -> None:
    assert metisfl("--version").output == f"metisfl, version {__version__}\n"


@pytest.mark.parametrize("command", [[], ["validate"], ["run"], ["model"], ["model", "get"], ["crd"]])
def test_every_command_explains_itself_with_examples(command: list[str]) -> None:
    result = metisfl(*command, "--help")
    assert result.exit_code == 0
    if command != ["model"]:
        assert "Example" in result.output


@pytest.mark.parametrize("group", [[], ["model"], ["bench"]])
def test_lists_of_commands_say_in_one_whole_line_what_each_does(group: list[str]) -> None:
    sections = metisfl(*group, "--help").output.partition("\nCommands")[2]
    commands = [line for line in sections.splitlines() if line.startswith("  ")]
    assert commands
    assert all(line.endswith(".") and not line.endswith("...") for line in commands)


@pytest.mark.parametrize("command", [[], ["run"]])
def test_help_loads_nothing_heavy(command: list[str]) -> None:
    code = (
        "import sys; from metisfl_cli.main import main\n"
        f"main({[*command, '--help']}, standalone_mode=False)\n"
        "heavy = {'numpy', 'pydantic', 'yaml', 'rich', 'httpx', 'grpc', 'kubernetes', 'numba', 'torch', 'matplotlib'}\n"
        "assert not heavy & set(sys.modules), heavy & set(sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("example", sorted(EXAMPLES.glob("*/federation.yaml")), ids=lambda path: path.parent.name)
def test_the_examples_are_valid(example: Path) -> None:
    result = metisfl("validate", str(example))
    assert result.exit_code == 0, result.output
    assert "valid (Federation " in result.output
    assert "kubectl" not in result.output


def test_validate_says_what_it_found() -> None:
    path = EXAMPLES / "digits" / "federation.yaml"
    expected = f"{path}: valid (Federation digits: 4 learners in 2 groups, Synchronous, FedAvg)\n"
    assert metisfl("validate", str(path)).output == expected


def test_validate_notes_where_kubectl_needs_quotes(tmp_path: Path) -> None:
    text = (EXAMPLES / "digits" / "federation.yaml").read_text()
    (tmp_path / "federation.yaml").write_text(text.replace('"0.2"', "0.2"))
    result = metisfl("validate", str(tmp_path))
    assert result.exit_code == 0
    assert "note, only for kubectl: spec.training.learningRate: 0.2 is a number" in result.output


def test_validate_names_every_problem_of_every_file(tmp_path: Path) -> None:
    good = EXAMPLES / "digits" / "federation.yaml"
    document = yaml.safe_load(good.read_text())
    document["spec"]["protocol"]["synchronous"]["quorumPercent"] = 150
    document["spec"]["initialModel"] = {"from": "LastLearner"}
    bad = tmp_path / "bad.yaml"
    bad.write_text(yaml.safe_dump(document))
    result = metisfl("validate", str(good), str(bad))
    assert result.exit_code == 1
    assert result.output.splitlines()[1:] == [
        f"{bad}: spec.initialModel.from: 'LastLearner' is not supported; "
        "allowed: 'FirstLearner', 'File', 'Url' or 'Federation'",
        f"{bad}: spec.protocol.synchronous.quorumPercent: 150 is not allowed; it must be at most 100",
    ]


def test_validate_tells_unreadable_from_invalid(tmp_path: Path) -> None:
    bad = tmp_path / "bad.yaml"
    bad.write_text("kind: Federation\n")
    missing = tmp_path / "missing.yaml"
    result = metisfl("validate", str(missing), str(bad))
    assert result.exit_code == 2
    assert f"{missing}: cannot be read: No such file or directory" in result.output
    assert f"{bad}: spec: required, but missing" in result.output
    assert metisfl("validate", str(tmp_path)).exit_code == 2


@pytest.mark.extended
def test_crd_prints_the_definition_of_federation() -> None:
    document = yaml.safe_load(metisfl("crd").output)
    assert document["metadata"]["name"] == "federations.metisfl.dev"
    assert document["spec"]["names"]["shortNames"] == ["mfed"]


def test_run_refuses_an_invalid_file_with_a_line_for_each_problem(tmp_path: Path) -> None:
    path = tmp_path / "federation.yaml"
    path.write_text("kind: Federation\napiVersion: metisfl.dev/v1alpha1\n")
    result = metisfl("run", str(path))
    assert result.exit_code == 2
    assert f"{path}: metadata: required, but missing" in result.output
    assert f"{path}: spec: required, but missing" in result.output


def test_run_refuses_a_wrong_override_before_anything_starts(tmp_path: Path) -> None:
    path = str(EXAMPLES / "digits" / "federation.yaml")
    result = metisfl("run", path, "--set", "training.epoch=3", "--output", str(tmp_path / "out"))
    assert result.exit_code == 2
    assert "unknown field 'epoch'; did you mean training.epochs?" in result.output
    assert not (tmp_path / "out").exists()


def test_a_run_goes_on_from_one_thing(tmp_path: Path) -> None:
    file, folder = str(EXAMPLES / "digits" / "federation.yaml"), tmp_path / "out"
    result = metisfl("run", file, "--resume", "--output", str(folder), "--from", "digits.tar")
    assert result.exit_code == 2
    assert "choose one" in result.output
    result = metisfl("run", file, "--output", str(folder), "--from", str(tmp_path / "digits.tar"))
    assert result.exit_code == 2
    assert "cannot be used: No such file or directory" in " ".join(result.output.split())
    assert not folder.exists()


def test_resume_needs_to_know_what(tmp_path: Path) -> None:
    result = metisfl("run", str(EXAMPLES / "digits" / "federation.yaml"), "--resume")
    assert result.exit_code == 2
    assert "--resume requires --output DIR" in result.output


@pytest.mark.parametrize(
    ("error", "exit_code", "message"),
    [
        (DiskError("out is full"), 3, "out is full; after fixing this, continue with --resume"),
        (OSError("too many open files"), 1, "the simulation cannot continue: too many open files"),
    ],
)
def test_a_simulation_that_the_machine_ends_says_whether_it_can_be_resumed(
    error: Exception, exit_code: int, message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise error

    monkeypatch.setattr("metisfl_simulation.launch.launch", fail)
    result = metisfl("simulate", str(EXAMPLES / "digits" / "federation.yaml"), "--output", str(tmp_path / "out"))
    assert (result.exit_code, result.stderr) == (exit_code, f"Error: {message}\n")


@pytest.mark.parametrize(
    ("arguments", "missing", "extra"),
    [
        (["run", str(EXAMPLES / "digits" / "federation.yaml")], "numba", "local"),
        (["model", "get", "digits"], "kubernetes", "cluster"),
        (["bench", "round"], "threadpoolctl", "local"),
    ],
)
def test_a_missing_extra_is_named(
    arguments: list[str], missing: str, extra: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("metisfl.host.extras.find_spec", lambda name: None if name == missing else find_spec(name))
    result = metisfl(*arguments)
    assert result.exit_code == 1
    assert f"this command requires {missing}, which is not installed; run `pip install '.[{extra}]'`" in result.output


def listed_in_help(*command: str) -> list[list[str]]:
    """The commands or long options below each heading."""
    sections = re.split(r"^\w.*:$", metisfl(*command, "--help").output, flags=re.MULTILINE)[1:]
    return [re.findall(r"^  (?:-\w, )?([\w-]+)", section, re.MULTILINE) for section in sections]


def test_the_help_leads_with_the_first_job() -> None:
    assert listed_in_help()[1] == ["new", "run", "predict", "evaluate"]
    assert listed_in_help("run")[-3:] == [
        ["--set", "--output", "--resume", "--json", "--open", "--no-progress", "--help"],
        ["--listen", "--endpoint", "--mock", "--key", "--startup-timeout"],
        ["--from", "--trust"],
    ]


def test_a_command_that_cannot_be_imported_is_explained_and_left_out_of_the_help(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert "\n  watch " in metisfl("--help").output
    monkeypatch.delitem(sys.modules, "metisfl_cli.commands.watch")
    monkeypatch.setitem(sys.modules, "metisfl_cli.options", None)
    assert "`metisfl watch` needs metisfl_cli.options, which is not installed" in metisfl("watch", "digits").stderr
    output = metisfl("--help").output
    assert "\n  watch " not in output
    assert "\n  validate " in output


POLICY = "{apiVersion: metisfl.dev/v1alpha1, kind: SitePolicy, spec: {minExamples: 10}}"


@pytest.fixture
def init_site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Result]:
    monkeypatch.chdir(tmp_path)
    metisfl("offer", "--new-key", "key")
    Path("inbox").mkdir()
    required = ("--name=a", "--inbox=inbox", "--coordinator=key.pub", "--no-confine")
    return lambda *options: metisfl("site", "init", *required, *options)


def test_the_settings_of_a_site_are_never_replaced(init_site: Callable[..., Result]) -> None:
    Path("policy.yaml").write_text(POLICY)
    assert init_site("--policy=policy.yaml", "--dataset=values=inbox").exit_code == 0
    settings = Path("site.yaml").read_bytes()
    assert "site.yaml exists" in init_site().stderr
    assert Path("site.yaml").read_bytes() == settings


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--policy=policy.yaml", "policy.yaml: spec.minExampels"),
        ("--coordinator=binary", "binary: "),
        ("--accept-gap=Files", "--accept-gap cannot be combined with --no-confine"),
    ],
)
def test_no_site_is_created_without_what_its_options_ask_for(
    init_site: Callable[..., Result], option: str, message: str
) -> None:
    Path("policy.yaml").write_text(POLICY.replace("minExamples", "minExampels"))
    Path("binary").write_bytes(b"\x80\x81")
    assert f"Error: {message}" in init_site(option).stderr
    assert not Path("site.yaml").exists()
