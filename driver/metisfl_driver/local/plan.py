"""Determines which processes a federation needs on this machine, and their settings. Pure, except that it looks up
names of the user's files."""

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from metisfl.federation.groups import ENTRYPOINT as AGGREGATOR_ENTRYPOINT
from metisfl.host.gpus import VISIBLE_GPUS
from metisfl.host.library_defaults import LIBRARY_DEFAULTS
from metisfl.host.search_path import python_path
from metisfl.launcher.parent import python_module
from metisfl.spec import Federation, LearnerGroup
from metisfl.user_code.code_digest import code_of
from metisfl.user_code.script_command import Command
from metisfl.variables import ControllerVariable, LearnerVariable, inherited
from metisfl_driver.local.folder.address import from_this_machine
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.frozen_code import FrozenCode, unlisted_files
from metisfl_driver.local.processes.supervisor import Launch

CONTROLLER = "controller"
LOOPBACK = "127.0.0.1"
ANY_PORT = f"{LOOPBACK}:0"

# Variables for the number of threads of NumPy, scikit-learn and PyTorch, then TensorFlow, then JAX.
THREAD_VARIABLES = (
    "OMP_NUM_THREADS",
    "OPENBLAS_NUM_THREADS",
    "MKL_NUM_THREADS",
    "TF_NUM_INTRAOP_THREADS",
    "TF_NUM_INTEROP_THREADS",
    "NPROC",
)
TABLE_MODULES = (
    "metisfl_learner.privacy.analyses",
    "metisfl_learner.privacy.questions",
    "metisfl_learner.tables.analysed_rows",
    "metisfl_learner.tables.site_rows",
    "metisfl_learner.tables.table",
    "metisfl_reader.reading",
)
"""What a learner imports, with pandas and Pydantic, once it knows that the federation has a table."""

# METISFL_* variables of the user's environment that also apply to a local run.
_INHERITED_VARIABLES = (ControllerVariable.LOG_LEVEL, LearnerVariable.LOG_LEVEL)


@dataclass(frozen=True)
class Endpoints:
    """Addresses of the controller, as host:port."""

    grpc: str
    http: str


@dataclass(frozen=True)
class HostSettings:
    """Properties of this machine and the user's environment that the plan depends on."""

    environment: Mapping[str, str]
    processors: int
    import_paths: Sequence[Path]
    """Folders from which processes import the user's code, in order of precedence."""

    code: FrozenCode | None = None
    """The frozen study, whose modules replace those in `import_paths`. A site's group runs its files as they are."""

    listen: str | None = None
    """Where the controller listens for learners, as host:port. By default, on a free port of this machine only."""

    endpoint: str | None = None
    """What sites connect to, if that is not `listen`."""

    page_port: int = 0
    """The controller's port for the web page and the REST API. By default, a free one."""

    learner_settings: Mapping[str, str] = field(default_factory=dict)
    """Variables that a site sets for its learners, in place of those for a local run."""

    model_key: Path | None = None
    """File with the learners' model key, if models are encrypted."""

    gpus: Sequence[str] = ()
    """The GPUs that learners get in turn, as values for CUDA_VISIBLE_DEVICES."""


def controller_launch(
    federation: Federation,
    folder: RunFolder,
    host: HostSettings,
    uid: str,
    endpoints: Endpoints | None,
    name: str = CONTROLLER,
) -> Launch:
    """Return how to start a controller: on free ports, or on the `endpoints` that it had before a restart.

    The controller of an aggregator has another `name`.
    """
    settings: dict[str, str] = {
        ControllerVariable.FEDERATION_FILE: str(folder.federation),
        ControllerVariable.FEDERATION_UID: uid,
        ControllerVariable.STATE_DIR: str(folder.root),
        # The state may come from an archive of another federation. The folder has already been checked to belong to
        # this run.
        ControllerVariable.ADOPT_STATE: "true",
        ControllerVariable.GRPC_ADDRESS: endpoints.grpc if endpoints else host.listen or ANY_PORT,
        ControllerVariable.HTTP_ADDRESS: endpoints.http if endpoints else f"{LOOPBACK}:{host.page_port}",
        ControllerVariable.ENDPOINT_FILE: str(folder.endpoints),
        ControllerVariable.API_TOKEN_FILE: str(folder.token),
        ControllerVariable.USER_ACTIONS: "true",
        ControllerVariable.LOG_FORMAT: "text",
    }
    if folder.plan.exists():
        settings[ControllerVariable.PARTITION_PLAN] = str(folder.plan)
    if folder.continued.exists():
        settings[ControllerVariable.CONTINUE_BEFORE] = folder.continued.read_text(encoding="utf-8")
    if federation.spec.security.tls.enabled:
        settings[ControllerVariable.TLS_DIR] = str(folder.certificates.controller)
    if federation.spec.controller.threads is not None:
        settings[ControllerVariable.THREADS] = str(federation.spec.controller.threads)
    frozen = [host.code.files] if host.code else []
    if sha256 := code_of(federation.spec.learner.entrypoint, [*frozen, *host.import_paths]).sha256:
        settings[ControllerVariable.CODE_SHA256] = sha256
    if sha256 or federation.spec.learner.command:
        # Sites may be offered a correction while the run goes on, so their code is compared with today's too.
        settings[ControllerVariable.CODE_FOLDERS] = os.pathsep.join(str(path.absolute()) for path in host.import_paths)
    if host.code:
        settings[ControllerVariable.FROZEN_CODE] = str(host.code.kept)
    if entrypoints := federation.spec.controller_entrypoints:
        settings["PYTHONPATH"] = _python_path(host, entrypoints[0])
    return Launch(name, python_module("metisfl_controller"), _base_environment(host) | settings)


def learners_environment(federation: Federation, host: HostSettings) -> dict[str, str]:
    """Environment variables that all learners have in common, except the controller's address."""
    threads = str(_threads_per_learner(federation, host.processors))
    base = _base_environment(host)
    thread_limits = {name: base.get(name, threads) for name in THREAD_VARIABLES}
    entrypoint = federation.spec.learner.entrypoint
    model_key: dict[str, str] = {} if host.model_key is None else {LearnerVariable.MODEL_KEY_FILE: str(host.model_key)}
    if (arguments := federation.spec.learner.command) and LearnerVariable.COMMAND not in host.learner_settings:
        base |= Command(arguments, host.import_paths[0].absolute()).local_variables(base)
    if host.code:
        base |= {LearnerVariable.FROZEN_FILES: str(host.code.files), **unlisted_files(host.code.study)}

    return base | {
        **thread_limits,
        LearnerVariable.ENTRYPOINT: entrypoint,
        LearnerVariable.SHARE_ERRORS: "true",
        LearnerVariable.FIXED_SEEDS: "true",
        LearnerVariable.LEDGER: "false",
        **model_key,
        **host.learner_settings,
        LearnerVariable.LOG_FORMAT: "text",
        "PYTHONPATH": _python_path(host, entrypoint),
    }


def _python_path(host: HostSettings, entrypoint: str) -> str:
    path = python_path(host.import_paths, host.environment.get("PYTHONPATH"), entrypoint)
    return f"{host.code.folder}{os.pathsep}{path}" if host.code else path


def _threads_per_learner(federation: Federation, processors: int) -> int:
    """Return the number of threads for each learner, by dividing the processors among the local learners."""
    learners = 0
    for group in federation.spec.learner_groups:
        # An aggregator itself has hardly anything to compute, so only the learners behind it count.
        per_pod = group.aggregator.learners if group.aggregator else 1
        learners += group.pods * per_pod
    return max(1, processors // max(1, learners))


def learner_launches(
    federation: Federation,
    folder: RunFolder,
    host: HostSettings,
    endpoints: Endpoints,
    prefix: str = "",
    started: int = 0,
) -> list[Launch]:
    """Return a launch for each learner that would have a pod, named as the pod without the federation's name.

    `prefix` is added to the names of learners behind an aggregator. `started` is the number of learners that the run
    already has.
    """
    launches: list[Launch] = []
    for group in federation.spec.learner_groups:
        variables = group_variables(group, host.environment)
        group_host = replace(host, environment={**host.environment, **variables})
        group_environment = learners_environment(federation, group_host)
        group_environment[LearnerVariable.CONTROLLER] = from_this_machine(endpoints.grpc)
        # The fork server has imported its libraries without the group's variables.
        forkable = bool(preloaded_modules(federation)) and not variables
        device = {**federation.spec.learner.parameters, **group.parameters}.get("device", "")
        chooses_gpu = ":" in device or VISIBLE_GPUS in variables  # A device such as cuda:1 names one GPU.

        for ordinal in range(group.pods):
            name = f"{group.name}-{ordinal}"
            learner_variables: dict[str, str] = {
                LearnerVariable.GROUP: group.name,
                LearnerVariable.ORDINAL: str(ordinal),
                LearnerVariable.STATE_DIR: str(folder.learner_state(name)),
            }
            if federation.spec.security.tls.enabled:
                learner_variables[LearnerVariable.TLS_DIR] = str(folder.certificates.learners(group.name))
            if not chooses_gpu:
                learner_variables |= _gpu_variables(host.gpus, started + len(launches))
            if group.aggregator is not None:
                group_folder = folder.group(name)
                learner_variables[LearnerVariable.ENTRYPOINT] = AGGREGATOR_ENTRYPOINT
                learner_variables[LearnerVariable.ENDPOINT_FILE] = str(group_folder.endpoints)
                learner_variables[LearnerVariable.API_TOKEN_FILE] = str(group_folder.token)

            launches.append(
                Launch(
                    name=f"{prefix}{name}",
                    argv=python_module("metisfl_learner"),
                    environment=group_environment | learner_variables,
                    forkable=forkable,
                )
            )
    return launches


def preloaded_modules(federation: Federation) -> list[str]:
    """Return the modules to import before the learners are forked. Without any, each learner is a new interpreter."""
    spec = federation.spec
    module = spec.learner.entrypoint.partition(":")[0]
    has_custom_analysis = any(analysis.entrypoint for analysis in spec.analyses or ())
    # Built-in learners import no code of the user. A script runs in a process of its own.
    if module.startswith("metisfl_learner.") and not has_custom_analysis:
        libraries = [module]
    elif spec.learner.preload:
        libraries = spec.learner.preload
    else:
        return []
    return ["metisfl_learner.__main__", *(TABLE_MODULES if spec.table else ()), *libraries]


def group_variables(group: LearnerGroup, environment: Mapping[str, str]) -> dict[str, str]:
    """The group's `env`, with $(NAME) and $$ expanded as in a pod.

    Variables with `valueFrom` need a cluster, so they keep their values from the user's `environment`.
    """
    variables: dict[str, str] = {}

    def expand(reference: re.Match[str]) -> str:
        if reference[0] == "$$":
            return "$"
        return {**environment, **variables}.get(reference[1], reference[0])

    for variable in group.env:
        if variable.value_from is None:
            variables[variable.name] = re.sub(r"\$\$|\$\(([^)]+)\)", expand, variable.value or "")
    return variables


def _gpu_variables(gpus: Sequence[str], turn: int) -> dict[str, str]:
    """Return the variables that put the GPU for this `turn` first, where frameworks use it by default.

    The other GPUs stay visible, for scripts with several ranks.
    """
    if len(gpus) < 2:
        return {}
    first = turn % len(gpus)
    return {VISIBLE_GPUS: ",".join([*gpus[first:], *gpus[:first]]), LearnerVariable.FIRST_GPU: "true"}


def _base_environment(host: HostSettings) -> dict[str, str]:
    """Return the environment that all processes of a run start from."""
    environment = LIBRARY_DEFAULTS | inherited(host.environment, _INHERITED_VARIABLES)

    # gRPC would send even loopback traffic to a proxy from the environment.
    controller_host = from_this_machine(host.listen or ANY_PORT).rpartition(":")[0].strip("[]")
    hosts = [environment.get("no_proxy") or environment.get("NO_PROXY"), LOOPBACK, "localhost", controller_host]
    without_proxy = ",".join(dict.fromkeys(filter(None, hosts)))

    # Logs are UTF-8, whatever encoding the terminal has.
    output_settings = {"PYTHONUNBUFFERED": "1", "PYTHONIOENCODING": "utf-8"}
    return environment | output_settings | {"no_proxy": without_proxy, "NO_PROXY": without_proxy}
