"""Bundles as files, and what `metisfl join` makes of one."""

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import Result
from hypothesis import given
from hypothesis import strategies as st

from metisfl.sites.outcome import OUTCOME_FILE, JoinOutcome, read_outcome
from metisfl_driver.bundle import (
    BundleError,
    BundleTls,
    bundle_yaml,
    read_bundle,
    write_bundle,
)
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_learner.process.settings import Settings
from metisfl_site.environment import SiteEnvironment, SiteError, environment
from tests.support.cluster_answers import federation
from tests.unit.cli.bundles import TLS, bundle

pytestmark = pytest.mark.extended


def site(folder: Path, **changes: Any) -> SiteEnvironment:
    values = {
        "entrypoint": "mine:Mine",
        "parameters": {"data": "/data"},
        "state_dir": folder / "state",
        "ordinal": None,
        "patience": 60.0,
        "import_path": folder,
    }
    return SiteEnvironment(**{**values, **changes})


@given(
    st.from_regex(r"[a-z][a-z0-9-]{0,15}[a-z0-9]", fullmatch=True),
    st.integers(1, 10_000),
    st.one_of(
        st.ip_addresses(v=4), st.ip_addresses(v=6).map(lambda address: f"[{address}]"), st.just("fl.example.org")
    ),
    st.integers(1, 65_535),
    st.booleans(),
)
def test_a_bundle_survives_its_file(name: str, most: int, host: Any, port: int, tls: bool) -> None:
    import tempfile

    made = bundle(federation=name, max_learners=most, endpoint=f"{host}:{port}", tls=TLS if tls else None)
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "bundle.yaml"
        write_bundle(file, made)
        assert read_bundle(file) == made
        assert file.stat().st_mode & 0o777 == 0o600


def test_a_bundle_shows_its_certificates_as_blocks() -> None:
    assert "    key: |\n      -----BEGIN PRIVATE KEY-----\n" in bundle_yaml(bundle())


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"kind": "Federation"}, "this is no bundle"),
        ({"spec": {"endpoint": "no port"}}, "spec.endpoint"),
        ({"spec": {"maxLearners": "4"}}, "spec.maxLearners"),
        ({"spec": {"surprise": 1}}, "spec.surprise: unknown field"),
        ({"spec": {"tls": {"ca": "nonsense"}}}, "spec.tls.ca"),
    ],
)
def test_what_is_no_bundle_is_told(tmp_path: Path, change: dict[str, Any], words: str) -> None:
    document = yaml.safe_load(bundle_yaml(bundle()))
    for key, value in change.items():
        document[key] = {**document[key], **value} if isinstance(value, dict) else value
    file = tmp_path / "bundle.yaml"
    file.write_text(yaml.safe_dump(document))
    with pytest.raises(BundleError, match=words):
        read_bundle(file)


def test_a_learner_understands_what_a_bundle_becomes(tmp_path: Path) -> None:
    around = {
        "PATH": "/bin",
        "https_proxy": "http://proxy:3128",
        "METISFL_CONTROLLER": "other:1",
        "PYTHONPATH": "/mine",
    }
    settings = Settings.from_environment(variables := environment(bundle(), site(tmp_path), around))
    assert (settings.controller, settings.entrypoint) == ("fl.example.org:443", "mine:Mine")
    assert (settings.group, settings.ordinal) == ("hospital-b", None)
    assert dict(settings.parameters) == {"data": "/data"}
    assert settings.connect_deadline_seconds == 60
    assert variables["https_proxy"] == "http://proxy:3128"
    assert variables["PYTHONPATH"] == f"{tmp_path}{os.pathsep}/mine"
    assert settings.tls_dir is not None
    files = {file.name: file.read_text() for file in settings.tls_dir.iterdir()}
    assert files == {
        "ca.crt": TLS.ca,
        "tls.crt": TLS.certificate,
        "tls.key": TLS.key,
        "server-name": f"{TLS.server_name}\n",
    }
    assert {file.stat().st_mode & 0o777 for file in settings.tls_dir.iterdir()} == {0o600}


@pytest.mark.parametrize(
    ("ordinal", "pod", "tls", "expected"),
    [
        (None, "", None, 0),
        (None, "hospital-b-2", None, 2),
        (3, "hospital-b-2", None, 3),
        (None, "hospital-b-2", TLS, None),
        (1, "", TLS, 1),
    ],
)
def test_the_controller_chooses_the_ordinal_where_it_can(
    tmp_path: Path, ordinal: int | None, pod: str, tls: BundleTls | None, expected: int | None
) -> None:
    around = {"METISFL_POD_NAME": pod} if pod else {}
    found = environment(bundle(tls=tls), site(tmp_path, ordinal=ordinal), around)
    assert Settings.from_environment(found).ordinal == expected


def test_two_learners_cannot_share_a_folder(tmp_path: Path) -> None:
    environment(bundle(), site(tmp_path), {})
    with pytest.raises(SiteError, match="another learner uses"):
        environment(bundle(), site(tmp_path), {})


def test_join_becomes_the_learner(
    metisfl: Callable[..., Result], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    called: list[Any] = []
    monkeypatch.setattr(os, "execve", lambda *arguments: called.append(arguments))
    monkeypatch.chdir(tmp_path)
    file = tmp_path / "bundle.yaml"
    write_bundle(file, bundle())
    result = metisfl("join", str(file), "-p", "data=/d=1", "--state-dir", "s")
    assert result.exit_code == 0, result.output
    ((program, arguments, variables),) = called
    assert (program, arguments[1:]) == (arguments[0], ["-P", "-m", "metisfl_learner"])
    assert variables["METISFL_ENTRYPOINT"] == "pkg.mod:Class"
    assert json.loads(variables["METISFL_PARAMETERS"]) == {"data": "/d=1"}
    assert variables["METISFL_STATE_DIR"] == str(tmp_path / "s")
    assert result.output == ""


def test_the_learners_of_a_site_share_a_gpu_unless_it_has_chosen_otherwise(
    metisfl: Callable[..., Result], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    variables: dict[str, str] = {}
    monkeypatch.setattr(os, "execve", lambda *arguments: variables.update(arguments[-1]))
    monkeypatch.delenv("XLA_PYTHON_CLIENT_PREALLOCATE", raising=False)
    monkeypatch.setenv("TF_FORCE_GPU_ALLOW_GROWTH", "false")
    write_bundle(tmp_path / "bundle.yaml", bundle())
    metisfl("join", str(tmp_path / "bundle.yaml"), "--state-dir", str(tmp_path / "s"))
    assert (variables["XLA_PYTHON_CLIENT_PREALLOCATE"], variables["TF_FORCE_GPU_ALLOW_GROWTH"]) == ("false", "false")


def test_a_bundle_that_others_can_read_is_told(
    metisfl: Callable[..., Result], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "execve", lambda *arguments: None)
    file = tmp_path / "bundle.yaml"
    file.write_text(bundle_yaml(bundle()))
    file.chmod(0o644)
    assert "others can read this file" in metisfl("join", str(file), "--state-dir", str(tmp_path / "s")).output


def test_join_warns_that_the_upper_case_proxy_variable_is_ignored(
    metisfl: Callable[..., Result], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "execve", lambda *arguments: None)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HTTPS_PROXY", "http://user:password@proxy.example:3128")
    write_bundle(tmp_path / "bundle.yaml", bundle())
    output = metisfl("join", str(tmp_path / "bundle.yaml"), "--state-dir", str(tmp_path / "s")).output
    assert 'export https_proxy="$HTTPS_PROXY"' in output
    assert "password" not in output


def test_wrong_parameters_are_told(metisfl: Callable[..., Result], tmp_path: Path) -> None:
    file = tmp_path / "bundle.yaml"
    write_bundle(file, bundle())
    result = metisfl("join", str(file), "-p", "data")
    assert result.exit_code == 2
    assert "--parameters data: expected KEY=VALUE" in result.output


@pytest.fixture
def join(
    metisfl: Callable[..., Result], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Callable[..., Settings | Result]:
    """Runs `metisfl join` with options. Returns the settings of its learner, or its result if it starts none."""
    started: list[Any] = []
    monkeypatch.setattr(os, "execve", lambda *arguments: started.append(arguments[-1]))
    monkeypatch.chdir(tmp_path)
    write_bundle(tmp_path / "bundle.yaml", bundle())

    def run(*options: str) -> Settings | Result:
        result = metisfl("join", "bundle.yaml", "--state-dir", "state", *options)
        return Settings.from_environment(started.pop()) if started else result

    return run


@pytest.mark.parametrize(
    ("options", "changed"),
    [
        ([], {}),
        (["--no-report"], {"share_metrics": False}),
        (["--no-sums"], {"share_sums": False}),
        (["--share-errors"], {"share_errors": True}),
        (["--fixed-seeds"], {"fixed_seeds": True}),
    ],
)
def test_the_learner_shares_what_the_options_of_join_say(
    join: Callable[..., Settings], options: list[str], changed: dict[str, bool]
) -> None:
    defaults = {"share_metrics": True, "share_sums": True, "share_errors": False, "fixed_seeds": False}
    settings = join(*options)
    assert {name: getattr(settings, name) for name in defaults} == defaults | changed


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--identity=site.key"], "--identity and --peers must be given together"),
        (["--key=model.key", "--aggregate=2"], "--key cannot be combined with --aggregate"),
        (["--readable=."], "require --confine"),
        (["--variable=TOKEN"], "requires --confine"),
        (["--confine", "--aggregate=2"], "--confine cannot be combined with --aggregate"),
    ],
)
def test_no_learner_starts_with_a_protection_that_would_have_no_effect(
    metisfl: Callable[..., Result], join: Callable[..., Result], options: list[str], message: str
) -> None:
    metisfl("key", "new", "-o", "model.key")
    result = join(*options)
    assert result.exit_code == 2
    assert message in result.output


def test_an_aggregator_that_cannot_use_its_disk_records_that_as_its_outcome(
    join: Callable[..., Result], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise OSError("the disk is full")

    monkeypatch.setattr("metisfl_driver.local.site_group.run_site_group", fail)
    result = join("--aggregate=2")
    assert (result.exit_code, result.stderr) == (1, "Error: the disk is full\n")
    assert read_outcome(tmp_path / "state" / OUTCOME_FILE) == (JoinOutcome.ERROR, "the disk is full")


def test_the_bundle_of_a_local_run_is_that_of_the_named_group(metisfl: Callable[..., Result], tmp_path: Path) -> None:
    groups = [{"name": name, "external": True, "maxLearners": 4} for name in ("north", "south")]
    run, file = RunFolder(tmp_path / "run"), tmp_path / "bundle.yaml"
    run.bundle("south").parent.mkdir(parents=True)
    RunIdentity("digits", "1").mark(run.root)
    run.federation.write_text(json.dumps(federation(learnerGroups=groups)))
    write_bundle(run.bundle("south"), bundle(group="south", tls=None))

    def save(*options: str) -> str:
        return metisfl("bundle", str(run.root), "-o", str(file), *options).output

    assert "choose an external group with --group; the run has: north, south" in save()
    assert "no usable bundle of north" in save("--group=north")
    assert "is set with `metisfl run --endpoint`" in save("--group=south", "--endpoint=other:1")
    assert not file.exists()
    assert "TLS is disabled" in save("--group=south")
    assert read_bundle(file) == bundle(group="south", tls=None)
