"""The probe, and what a site does about the gaps that it finds."""

import errno
import logging
import os
import subprocess
import sys
from functools import cache
from pathlib import Path
from site import getuserbase

import click
import pytest
import yaml
from click.testing import CliRunner

from metisfl.sites.study_terms import Script
from metisfl_cli.commands.join import _check_current_folder
from metisfl_cli.main import main
from metisfl_site.confinement import landlock, system
from metisfl_site.confinement.gaps import ConfinementError, Gap
from metisfl_site.confinement.probe import probe
from metisfl_site.confinement.sandbox import Sandbox
from metisfl_site.confinement.supervisor import Inside
from metisfl_site.offers import OfferError, confining, weakening
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.serving.service import Service

pytestmark = pytest.mark.extended

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux confines")


@cache
def can_isolate():
    return probe().isolated


def in_new_process(code):
    command = [sys.executable, "-c", code]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=True).stdout.split()


@on_linux
def test_every_attempt_of_the_probe_succeeds_without_confinement():
    code = """
import tempfile; from contextlib import ExitStack; from pathlib import Path; from metisfl_site.confinement import probe
with ExitStack() as stack:
    for gap, attempt in probe.attempts(Path(stack.enter_context(tempfile.TemporaryDirectory())), stack):
        attempt()
        print(gap)
"""
    assert set(in_new_process(code)) == set(Gap) - {Gap.SCRIPT_NETWORK}


@on_linux
@pytest.mark.parametrize(
    ("rights", "scopes", "expected"),
    [
        pytest.param(17, 3, set(), id="Linux 7.1"),
        pytest.param(16, 3, {Gap.UNIX_SOCKETS}, id="Linux 6.12"),
        pytest.param(16, 1, {Gap.UNIX_SOCKETS, Gap.SIGNALS}, id="RHEL 9.7"),
        pytest.param(15, 0, {Gap.UNIX_SOCKETS, Gap.SIGNALS}, id="Ubuntu 24.04"),
        pytest.param(13, 0, {Gap.UNIX_SOCKETS, Gap.SIGNALS, Gap.TRUNCATION}, id="Linux 5.13"),
        pytest.param(0, 0, {Gap.UNIX_SOCKETS, Gap.SIGNALS, Gap.TRUNCATION, Gap.FILES, Gap.PROCESSES}, id="RHEL 9.5"),
    ],
)
@pytest.mark.parametrize("namespaces", [False, True])
def test_the_probe_finds_what_older_kernels_lack(rights, scopes, expected, namespaces):
    """The stand-in knows only the first `rights` of Landlock, and these `scopes`."""
    known_rights, known_scopes = landlock.supported()
    if known_rights.bit_length() < rights or scopes & ~known_scopes or (namespaces and not can_isolate()):
        pytest.skip("this kernel has less")
    code = f"""
from metisfl_site.confinement import kernel, landlock, probe, sandbox, system
def create(rights, scopes, real=landlock._create_ruleset):
    if rights >> {rights} or scopes & ~{scopes}:
        raise OSError({errno.EINVAL}, "Invalid argument")
    return real(rights, scopes)
landlock._create_ruleset = create
if not {namespaces}:
    kernel.call("capset", (0x20080522).to_bytes(8, "little"), bytes(24))  # as for a user other than root
print(*probe._gaps(sandbox.Sandbox(system.readable({{}}), [], namespaces={namespaces}, isolated={namespaces})))
"""
    expected = expected & {Gap.FILES, Gap.UNIX_SOCKETS} if namespaces else {Gap.SHARED_MEMORY, *expected}
    assert set(in_new_process(code)) == expected


@on_linux
def test_a_hidden_folder_stays_hidden_inside_a_readable_one(tmp_path):
    if Gap.FILES in confining.gaps():
        pytest.skip("this kernel has no Landlock")
    names = ["code.py", "site/key", "site/data"]
    (tmp_path / "site").mkdir()
    for name in names:
        (tmp_path / name).touch()
    (tmp_path / "link").symlink_to(tmp_path / "site")
    code = f"""
from contextlib import suppress; from pathlib import Path; from metisfl_site.confinement.sandbox import Sandbox
root = Path({str(tmp_path)!r})
Sandbox([root, root / "site/data"], [], [root / "site"]).enter()
for name in {[*names, "link/key"]}:
    with suppress(PermissionError):
        print(name + (root / name).read_text())
"""
    assert in_new_process(code) == ["code.py", "site/data"]


def test_the_records_must_not_be_in_a_writable_folder(tmp_path):
    with pytest.raises(ConfinementError, match="must not be in that folder"):
        Sandbox([], [tmp_path], [tmp_path / "budgets"]).check()


@pytest.fixture
def site(tmp_path, monkeypatch):
    """Runs a command of the site on a machine with two gaps."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(confining, "gaps", lambda: frozenset({Gap.SIGNALS, Gap.SCRIPT_NETWORK}))
    CliRunner().invoke(main, ["offer", "--new-key", "key"], catch_exceptions=False)
    (tmp_path / "inbox").mkdir()

    def run(*words, answer="y"):
        return CliRunner().invoke(main, ["site", *words], input=answer, catch_exceptions=False).output

    return run


INIT = ["init", "--name=a", "--inbox=inbox", "--coordinator=key.pub"]


def test_init_accepts_and_explains_the_gaps_and_the_service_refuses_others(site, tmp_path, monkeypatch):
    assert "Signals: a study can end this user's processes" in site(*INIT)
    spec = yaml.safe_load((tmp_path / "site.yaml").read_text())["spec"]
    assert (spec["confinement"], spec["acceptedGaps"]) == ("Required", ["Signals"])
    assert "not confined" not in site("list")
    Service(SiteFolder(tmp_path))
    monkeypatch.setattr(confining, "gaps", lambda: frozenset({Gap.SIGNALS, Gap.FILES}))
    with pytest.raises(OfferError, match=r"spec\.acceptedGaps of site\.yaml:\n  Files: [^\n]*$"):
        Service(SiteFolder(tmp_path))


def test_the_service_reads_an_edit_that_was_made_while_it_looked_for_gaps(site, tmp_path, monkeypatch, caplog):
    site(*INIT)
    file = tmp_path / "site.yaml"
    os.utime(file, (0, 0))
    with monkeypatch.context() as patched:
        patched.setattr(confining, "remember_gaps", lambda _: file.write_text(file.read_text() + "# edited\n"))
        service = Service(SiteFolder(tmp_path))
    with caplog.at_level(logging.INFO, "metisfl_site.offers"):
        service.step()
    assert "site.yaml has changed" in caplog.text


@pytest.mark.parametrize("answer", ["n", "\n", ""])
def test_init_accepts_no_gap_without_consent(site, tmp_path, answer):
    assert "--accept-gap Signals" in site(*INIT, answer=answer)
    assert not (tmp_path / "site.yaml").exists()
    site(*INIT, "--accept-gap=Signals", answer=answer)
    assert (tmp_path / "site.yaml").exists()


def test_init_accepts_the_gap_files_only_if_it_is_named(site, tmp_path, monkeypatch):
    monkeypatch.setattr(confining, "gaps", lambda: frozenset({Gap.FILES}))
    assert "add --accept-gap Files, or --no-confine" in site(*INIT)
    assert not (tmp_path / "site.yaml").exists()
    assert "studies are not confined" in site(*INIT, "--confine", "--accept-gap=Files")
    assert "warning: site.yaml accepts the gap Files" in site("list")


def test_init_confines_without_asking_where_the_machine_can(site, tmp_path, monkeypatch):
    monkeypatch.setattr(confining, "gaps", frozenset)
    assert "studies are confined, without gaps" in site(*INIT, answer="")
    assert SiteFolder(tmp_path).settings().spec.confines


def test_the_package_has_the_unit(site):
    assert "ExecStart=/opt/metisfl/bin/metisfl site serve\n" in site("unit")


def test_a_site_without_the_setting_is_told_how_to_confine(site):
    for output in (site(*INIT, "--no-confine"), site("list")):
        assert "not confined" in output
        assert "spec.confinement: Required" in output


def test_less_confinement_is_recorded_as_weaker(site, tmp_path):
    site(*INIT, "--no-confine")
    folder = SiteFolder(tmp_path)
    document = yaml.safe_load(folder.settings_file.read_text())
    for changes in (
        {},
        {"confinement": "Required", "acceptedGaps": ["Signals"]},
        {"acceptedGaps": ["Signals", "Files"]},
        {"confinement": "Disabled"},
    ):
        document["spec"] |= changes
        folder.settings_file.write_text(yaml.safe_dump(document))
        weakening.record(folder, folder.settings())
    assert [entry.text.split(": ")[1].split()[0] for entry in folder.entries()] == ["acceptedGaps", "confinement"]


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (
            "torchrun --nproc-per-node 4 ./src/train.py --config a.py",
            Script(file="src/train.py", arguments=["--config", "a.py"]),
        ),
        ("python -m train", None),
        ("bash run.sh", None),
        ("env SEED=1 python train.py", None),
        ("sh -c train.py", None),
    ],
)
def test_only_the_script_and_its_arguments_are_offered(command, expected):
    assert Script.of(command.split()) == expected


@on_linux
def test_a_readable_folder_opens_neither_another_data_set_nor_a_linked_key(site, tmp_path, tmp_path_factory):
    if not any(landlock.supported()):
        pytest.skip("this kernel has no Landlock")
    site(*INIT, "--confine")
    (disk := tmp_path_factory.mktemp("disk")).joinpath("own").mkdir()
    names = ["model", "own/part", "other", "labels", "site.key"]
    for name in names:
        (disk / name).touch()
    (tmp_path / "site.key").unlink()
    (tmp_path / "site.key").symlink_to(disk / "site.key")
    folder = SiteFolder(tmp_path)
    document = yaml.safe_load(folder.settings_file.read_text())
    datasets = {name: {"parameters": {"data": str(disk / name)}} for name in ("own", "other")}
    datasets["own"]["readable"] = [str(disk)]
    datasets["other"]["readable"] = [str(disk / "labels"), sys.prefix]
    document["spec"]["datasets"] = datasets | {"part": {"parameters": {"data": str(disk / "own/part")}}}
    folder.settings_file.write_text(yaml.safe_dump(document))
    settings = folder.settings()
    given = confining.of_study(folder, settings, settings.spec.datasets["own"], folder.workplace("one"))
    code = f"""
from contextlib import suppress; from pathlib import Path, PosixPath
from metisfl_site.confinement.sandbox import Sandbox
Sandbox({given.readable}, [], {given.hidden}).enter()
for name in {names}:
    with suppress(PermissionError):
        print(name + Path({str(disk)!r}, name).read_text())
"""
    assert in_new_process(code) == ["model", "own/part"]
    assert Path(sys.prefix).resolve() not in given.hidden


def test_a_link_must_not_lead_out_of_the_data(tmp_path):
    data, disk = tmp_path / "data", tmp_path / "disk"
    (data / "2026").mkdir(parents=True)
    disk.mkdir()
    for name, target in (("latest", data / "2026"), ("broken", tmp_path / "missing"), ("2026/ward", disk)):
        (data / name).symlink_to(target)
    Sandbox([data, disk], []).check_links(data)
    for sandbox in (Sandbox([data], []), Sandbox([tmp_path], [], [disk])):
        with pytest.raises(ConfinementError, match=r"ward is a link to .*disk, .*--readable"):
            sandbox.check_links(data)


def test_with_a_launcher_each_accepted_gap_is_stated(site, tmp_path):
    site(*INIT, "--confine")
    settings = SiteFolder(tmp_path).settings()
    for launcher, expected in (([], "gaps Signals"), (["bwrap"], "gaps Signals, SharedMemory")):
        spec = settings.spec.model_copy(update={"launcher": launcher, "accepted_gaps": [Gap.SHARED_MEMORY]})
        assert confining.applied(settings.model_copy(update={"spec": spec})).endswith(expected)


@on_linux
def test_a_study_names_its_threads_but_changes_no_attributes_of_its_data(tmp_path):
    if confining.gaps() & {Gap.FILES, Gap.PERMISSIONS}:
        pytest.skip("this kernel lacks Landlock or seccomp")
    code = f"""
import fcntl, os; from pathlib import Path; from metisfl_site.confinement.sandbox import Sandbox
Sandbox([Path({str(tmp_path)!r})], []).enter()
Path("/proc/thread-self/comm").write_text("cuda")
try:
    fcntl.ioctl(os.open({str(tmp_path)!r}, os.O_RDONLY), 0x40086602, bytes(8))
except OSError as error:
    print(error.errno)
"""
    assert in_new_process(code) == [str(errno.EACCES)]


def test_a_policy_must_not_be_in_a_writable_folder(tmp_path):
    with pytest.raises(ConfinementError, match=r"policy\.yaml must not be in that folder"):
        Sandbox([tmp_path / "policy.yaml"], [tmp_path]).check()


@pytest.mark.parametrize("name", ["", "home", "site"])
def test_join_does_not_take_a_home_or_a_site_for_code(tmp_path, monkeypatch, name):
    (tmp_path / "home").mkdir()
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "site.key").touch()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path / name)
    with pytest.raises(click.UsageError, match="holds only the code"):
        _check_current_folder(())
    _check_current_folder((Path(),))


def test_the_learner_keeps_the_users_packages_and_precision(tmp_path):
    variables = Inside(tmp_path, tmp_path, {}).variables({"JAX_ENABLE_X64": "1", "PASSWORD": "secret"})
    command = [sys.executable, "-c", "import site; print(site.getuserbase())"]
    assert subprocess.check_output(command, env=variables, text=True, timeout=120).strip() == getuserbase()
    assert variables.keys() & {"JAX_ENABLE_X64", "PASSWORD"} == {"JAX_ENABLE_X64"}


@on_linux
def test_only_a_supervisors_own_processes_are_served():
    code = """
import os, socket; from metisfl_site.confinement.listening import serve
listener = socket.socket(socket.AF_UNIX); listener.bind(""); listener.listen()
def ask():
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(listener.getsockname())
        print(client.recv(9).decode() or "refused", flush=True)
reading, writing = os.pipe()
if os.fork() == 0:
    os.close(writing)
    serve(listener, lambda connection: connection.sendall(b"served"))
    os.read(reading, 1)
    if os.fork() == 0:
        ask()
    else:
        os.wait()
    os._exit(0)
ask()
os.close(writing)
os.wait()
"""
    assert in_new_process(code) == ["refused", "served"]


def test_closed_paths_in_parameters_and_readable_folders_are_named(tmp_path):
    models, disk = tmp_path / "models", tmp_path / "disk"
    for folder in (models, disk):
        folder.mkdir()
    (models / "new").symlink_to(disk)
    parameters = {"test": str(disk), "models": str(models), "separator": "/", "unit": "mg/dl"}
    link, parameter = Sandbox([models], []).warnings([models], parameters)
    assert link.startswith(f"{models / 'new'} is a link to {disk}, ")
    assert parameter.startswith(f"the parameter test names {disk}, ")
    assert not list(Sandbox([models, disk], []).warnings([models], parameters))


@on_linux
def test_a_study_opens_its_standard_streams_but_cannot_read_its_log(tmp_path):
    if Gap.FILES in confining.gaps():
        pytest.skip("this kernel has no Landlock")
    code = """
from metisfl_site.confinement.sandbox import Sandbox
Sandbox([], []).enter()
for name in ("/dev/stdout", "/dev/stderr"):
    open(name, "wb", buffering=0).write(name.encode())
try:
    open("/dev/stderr", "rb")
except PermissionError:
    print(" closed")
"""
    with (log := tmp_path / "log").open("a") as output:
        printed = subprocess.check_output([sys.executable, "-c", code], stderr=output, text=True, timeout=120)
    assert (printed, log.read_text()) == ("/dev/stdout closed\n", "/dev/stderr")


def test_hugging_face_reads_the_sites_models_and_writes_to_the_studys_home(tmp_path):
    variables = Inside(tmp_path, tmp_path, {}).variables({"HF_HOME": "/models", "NCCL_P2P_DISABLE": "1"})
    assert "HF_HOME" not in variables
    assert (variables["HF_HUB_CACHE"], variables["NCCL_P2P_DISABLE"]) == ("/models/hub", "1")


def test_libraries_stay_offline_unless_the_site_has_chosen_otherwise(tmp_path):
    variables = Inside(tmp_path, tmp_path, {}).variables({"USE_HUB_KERNELS": "1"})
    assert (variables["ORT_DISABLE_TELEMETRY"], variables["USE_HUB_KERNELS"]) == ("1", "1")


def test_a_study_needs_no_compiler_for_ordinary_operations_on_a_gpu(tmp_path):
    inside = Inside(tmp_path, tmp_path, {})
    assert inside.variables({})["TORCH_DISABLE_NATIVE_JIT"] == "1"
    assert inside.variables({"TORCH_DISABLE_NATIVE_JIT": "0"})["TORCH_DISABLE_NATIVE_JIT"] == "0"


@pytest.mark.parametrize(
    ("present", "has_program", "expected"),
    [([], True, []), (["nvidia0"], True, ["nvidia-uvm", "nvidia0"]), (["nvidia0"], False, ["nvidia0"])],
)
def test_a_study_gets_the_device_that_cuda_creates_at_its_first_use(
    tmp_path, monkeypatch, present, has_program, expected
):
    dev = tmp_path / "dev"
    dev.mkdir()
    for name in present:
        (dev / name).touch()
    if has_program:
        (tmp_path / "nvidia-modprobe").write_text(f"#!/bin/sh\n: > '{dev}/nvidia-uvm'\n")
        (tmp_path / "nvidia-modprobe").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(system, "_DEV", str(dev))
    system.create_cuda_devices()
    assert sorted(path.name for path in system.devices()) == expected


def test_studies_share_a_gpu_unless_the_site_has_its_own_settings_for_its_memory(tmp_path):
    inside = Inside(tmp_path, tmp_path, {})
    sharing = {"XLA_PYTHON_CLIENT_PREALLOCATE": "false", "TF_FORCE_GPU_ALLOW_GROWTH": "true"}
    assert sharing.items() <= inside.variables({}).items()
    settings = {
        "PYTORCH_ALLOC_CONF": "expandable_segments:True",
        "PYTORCH_CUDA_ALLOC_CONF": "expandable_segments:True",
        "XLA_CLIENT_MEM_FRACTION": ".30",
        "XLA_PYTHON_CLIENT_MEM_FRACTION": ".30",
        "XLA_PYTHON_CLIENT_PREALLOCATE": "true",
        "XLA_PYTHON_CLIENT_ALLOCATOR": "platform",
        "TF_FORCE_GPU_ALLOW_GROWTH": "false",
        "TF_GPU_ALLOCATOR": "cuda_malloc_async",
    }
    assert settings.items() <= inside.variables(settings).items()


@on_linux
def test_with_a_gpu_a_script_names_its_threads_without_namespaces():
    code = """
import os; from metisfl_site.confinement import sandbox, system
system.has_nvidia_gpu, os.geteuid = lambda: True, lambda: 1000
sandbox.Sandbox(system.readable({}), []).enter()
os.system("printf cuda > /proc/$$/task/$$/comm; cat /proc/$$/comm")
"""
    assert in_new_process(code) == ["cuda"]
