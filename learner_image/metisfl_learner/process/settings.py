"""The settings of a learner process, read from the environment at startup."""

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from metisfl.encryption.keys import ModelKey, ModelKeyError
from metisfl.faults import Fault
from metisfl.logs import LogFormat
from metisfl.settings import SettingsReader
from metisfl.sites.record import records_folder
from metisfl.time_limits import FIRST_CONNECT_SECONDS, HANG_SECONDS
from metisfl.user_code.script_command import Command
from metisfl.variables import LearnerVariable as Variable


@dataclass(frozen=True)
class Settings:
    """Settings of one learner process."""

    controller: str
    """The address of the controller's gRPC service, as host:port."""

    entrypoint: str
    """The learner's class, as module:Class."""

    group: str
    ordinal: int | None
    """The group and the ordinal, from 0, identify the learner. With TLS, the ordinal may be None: the controller then
    assigns it during enrolment."""

    state_dir: Path | None = None
    """Folder for data that the learner's class keeps between runs, and for the residual of codec TopK."""

    tls_dir: Path | None = None
    """Folder with the federation's root certificate and the group's bootstrap certificate. None: no encryption."""

    instance: str = ""
    """UID of the pod, for groups whose pods the operator announces."""

    parameters: Mapping[str, str] = field(default_factory=dict)
    """Parameters of this site, which override those of the federation."""

    command: Sequence[str] = ()
    """The command that starts the script, if the learner runs one."""

    park_after_stop: bool = False
    """Keep running after STOP until SIGTERM, because Kubernetes would restart a pod that exits."""

    share_errors: bool = False
    """Send the messages of exceptions to the controller, which may contain data, and not only their types."""

    allows_plain_updates: bool = False
    """See `SiteSettings.allows_plain_updates`."""

    allows_metric_details: bool = False
    """See `SiteSettings.allows_metric_details`."""

    allows_model_statistics: bool = False
    """See `SiteSettings.allows_model_statistics`."""

    allows_similar_rows: bool = False
    """See `SiteSettings.allows_similar_rows`."""

    accept: frozenset[str] = frozenset()
    """The faults that this site accepts."""

    share_metrics: bool = True
    """Whether the controller may store and show this learner's own metrics."""

    share_sums: bool = True
    """Whether the sums of pooled metrics are sent."""

    identity: Path | None = None
    peers: Path | None = None
    """Files with the learner's identity key, and with the public ones of all learners. Both or none."""

    model_key: ModelKey | None = None
    """The key of a federation whose models are encrypted."""

    policy: Path | None = None
    """File with the site's policy."""

    budget_dir: Path | None = None
    """Folder with the records of the site's data sets; None if the user has no home directory."""

    confinement: str = ""
    relay: Path | None = None
    """For a confined learner, `confinement` describes its restrictions in words, and `relay` is the socket that leads
    to its controller.
    """

    group_member: bool = False
    """Whether the site's own aggregator is between this learner and the federation."""

    group_masked: bool = False
    """See `SiteSettings.is_group_masked`."""

    behind_aggregator: bool = False
    """Whether the controller is that of the site's own aggregator, on another machine."""

    group_rows: Path | None = None
    row_parts: int = 1
    """See `GroupRows`."""

    fingerprints_dir: Path | None = None
    """The folder in which the learners of a local run compare their examples."""

    row_hashes_dir: Path | None = None
    """The folder in which a local run keeps the hashes of its training rows."""

    group_model: Path | None = None
    """See `ModelOutput`."""

    ledger: bool = True
    """Whether to record in the state directory what is sent. A learner with a policy always does."""

    fixed_seeds: bool = False
    """See `LearnerContext.fixed_seeds`."""

    split_key: str = field(default="", repr=False)
    """See `TableAccess.split_key`."""

    fingerprint_key: str = field(default="", repr=False)
    """See `Fingerprints`."""

    output_dir: Path | None = None
    """Folder for the published model; None if the site does not want it."""

    outcome_file: Path | None = None
    """See `metisfl.sites.outcome`. Only `metisfl join` sets it."""

    decline: bool = False
    """Only tell the controller that the site declines."""

    frozen_files: Path | None = None
    """In a local run: the folder with the frozen copy of the code."""

    code_sha256: str = ""
    """For an aggregator: the digest of its learners' code, if it is known."""

    termination_log: Path | None = None
    """File for the message of a fatal error."""

    connect_deadline_seconds: float = HANG_SECONDS
    first_connect_seconds: float = FIRST_CONNECT_SECONDS
    """How long the controller may be unreachable before the learner gives up."""

    log_format: LogFormat = "text"
    log_level: str = "INFO"

    @property
    def learner(self) -> str:
        """The learner's id, as far as it is known."""
        return self.group if self.ordinal is None else f"{self.group}-{self.ordinal}"

    @classmethod
    def from_environment(cls, environment: Mapping[str, str]) -> Settings:
        """Read the learner's settings from environment variables. Raises SettingsError, which lists all problems."""
        reader = SettingsReader(environment)
        given_deadline = None
        if environment.get(Variable.CONNECT_DEADLINE_SECONDS):
            given_deadline = reader.seconds(Variable.CONNECT_DEADLINE_SECONDS, HANG_SECONDS)
        settings = cls(
            controller=reader.required(Variable.CONTROLLER, "host:port", r".+:[0-9]{1,5}"),
            entrypoint=reader.required(Variable.ENTRYPOINT, "module:Class", r"[\w.]+:\w+"),
            group=reader.required(Variable.GROUP, "the name of a learner group", r".+"),
            ordinal=_ordinal(reader),
            state_dir=reader.path(Variable.STATE_DIR),
            tls_dir=reader.path(Variable.TLS_DIR),
            instance=reader.text(Variable.INSTANCE),
            parameters=_parameters(reader),
            command=_command(environment),
            park_after_stop=reader.flag(Variable.PARK_AFTER_STOP),
            share_errors=reader.flag(Variable.SHARE_ERRORS),
            allows_plain_updates=reader.flag(Variable.ALLOW_PLAIN_UPDATES),
            allows_metric_details=reader.flag(Variable.ALLOW_METRIC_DETAILS),
            allows_model_statistics=reader.flag(Variable.ALLOW_MODEL_STATISTICS),
            allows_similar_rows=reader.flag(Variable.ALLOW_SIMILAR_ROWS),
            accept=reader.parsed(Variable.ACCEPT, frozenset(), _faults, "names of faults, separated by commas"),
            share_metrics=reader.flag(Variable.SHARE_METRICS, default=True),
            share_sums=reader.flag(Variable.SHARE_SUMS, default=True),
            identity=reader.path(Variable.IDENTITY),
            peers=reader.path(Variable.PEERS),
            model_key=_model_key(reader),
            policy=reader.path(Variable.POLICY),
            budget_dir=records_folder(environment, reader.path(Variable.STATE_DIR)),
            confinement=reader.text(Variable.CONFINEMENT),
            relay=reader.path(Variable.RELAY),
            group_member=reader.flag(Variable.GROUP_MEMBER),
            group_masked=reader.flag(Variable.GROUP_MASKED),
            behind_aggregator=reader.flag(Variable.BEHIND_AGGREGATOR),
            fingerprints_dir=reader.path(Variable.FINGERPRINTS_DIR),
            row_hashes_dir=reader.path(Variable.ROW_HASHES_DIR),
            group_rows=reader.path(Variable.GROUP_ROWS),
            group_model=reader.path(Variable.GROUP_MODEL),
            row_parts=(reader.integer(Variable.GROUP_SIZE, 1) or 1) if reader.flag(Variable.DIVIDE_ROWS) else 1,
            ledger=reader.flag(Variable.LEDGER, default=True),
            fixed_seeds=reader.flag(Variable.FIXED_SEEDS),
            split_key=reader.text(Variable.SPLIT_KEY),
            fingerprint_key=reader.text(Variable.FINGERPRINT_KEY),
            output_dir=reader.path(Variable.OUTPUT_DIR),
            outcome_file=reader.path(Variable.OUTCOME_FILE),
            decline=reader.flag(Variable.DECLINE),
            frozen_files=reader.path(Variable.FROZEN_FILES),
            code_sha256=reader.text(Variable.CODE_SHA256),
            termination_log=reader.path(Variable.TERMINATION_LOG),
            connect_deadline_seconds=given_deadline or HANG_SECONDS,
            first_connect_seconds=reader.seconds(
                Variable.FIRST_CONNECT_SECONDS, given_deadline or FIRST_CONNECT_SECONDS
            ),
            log_format=reader.log_format(Variable.LOG_FORMAT, "text"),
            log_level=reader.log_level(Variable.LOG_LEVEL),
        )

        if (settings.identity is None) != (settings.peers is None):
            reader.problems.append("METISFL_IDENTITY and METISFL_PEERS must be set together")
        if settings.tls_dir is not None and settings.state_dir is None:
            reader.problems.append("METISFL_STATE_DIR is not set; with METISFL_TLS_DIR it keeps the learner's own key")
        if settings.policy is not None and settings.state_dir is None:
            reader.problems.append("METISFL_STATE_DIR is not set; with METISFL_POLICY it keeps the site's ledger")
        reader.check()
        return settings


def _model_key(reader: SettingsReader) -> ModelKey | None:
    if (file := reader.path(Variable.MODEL_KEY_FILE)) is None:
        return None
    try:
        return ModelKey.read(file)
    except ModelKeyError as error:
        reader.problems.append(f"{Variable.MODEL_KEY_FILE}: {error}")
        return None


def _faults(text: str) -> frozenset[str]:
    return frozenset(Fault(name.strip()) for name in text.split(","))


def _ordinal(reader: SettingsReader) -> int | None:
    """Return METISFL_LEARNER_ORDINAL, or the number at the end of METISFL_POD_NAME."""
    if reader.text(Variable.ORDINAL):
        return reader.integer(Variable.ORDINAL, 0)
    pod_name = reader.text(Variable.POD_NAME)
    if match := re.search(r"-([0-9]+)$", pod_name):
        return int(match.group(1))
    if pod_name:
        reader.problems.append(f"METISFL_POD_NAME is '{pod_name}'; it must end in -<ordinal>")
    elif reader.path(Variable.TLS_DIR) is None:
        reader.problems.append(
            "neither METISFL_LEARNER_ORDINAL nor METISFL_POD_NAME is set; set one of them to give the learner's ordinal"
        )
    return None


def _parameters(reader: SettingsReader) -> dict[str, str]:
    """Read METISFL_PARAMETERS. An invalid value is not repeated in the message, because it may contain passwords."""
    try:
        parameters = json.loads(reader.text(Variable.PARAMETERS) or "{}")
    except ValueError:
        parameters = None
    if isinstance(parameters, dict) and all(isinstance(value, str) for value in parameters.values()):
        return parameters
    reader.problems.append('METISFL_PARAMETERS must be a JSON object of text, such as {"data": "/data"}')
    return {}


def _command(environment: Mapping[str, str]) -> Sequence[str]:
    """Return the arguments of the command that starts the script. They are empty without a valid command."""
    with suppress(ValueError):  # The class that runs the command reports that to the controller.
        if command := Command.of_environment(environment):
            return command.arguments
    return ()
