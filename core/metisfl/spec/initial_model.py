"""`spec.initialModel`: where version 0 comes from."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field, StringConstraints

from metisfl.spec.conditions import has
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.fields import ObjectName, SpecModel
from metisfl.spec.members import only_for

# URLs with an @ before the path would contain credentials, which everyone who can read the object would see.
FileUrl = Annotated[str, StringConstraints(pattern=r"^https?://[^\s/?#@]{1,253}(/[^\s#]*)$", max_length=2000)]
FilePath = Annotated[str, StringConstraints(pattern=r"^[^\x00-\x1f]+$", min_length=1, max_length=1024)]
Sha256 = Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{64}$", max_length=64)]


class InitialModelSource(StrEnum):
    FIRST_LEARNER = "FirstLearner"
    FILE = "File"
    URL = "Url"
    FEDERATION = "Federation"


class InitialVersion(StrEnum):
    FINAL = "Final"
    RESULT = "Result"


class InitialModelSpec(SpecModel):
    """Where the initial model, version 0, comes from."""

    from_: Annotated[InitialModelSource, Field(alias="from")] = InitialModelSource.FIRST_LEARNER
    """FirstLearner: the first learner by name uploads the initial weights of its class. File, Url: safetensors files
    with all tensors of the learners' model. Federation: a model of an earlier federation."""

    file: FilePath | None = None
    """Path of a safetensors file, or of a Hugging Face folder with model.safetensors or model.safetensors.index.json,
    in the controller's pod, on a volume of spec.controller.volumes. With `metisfl run`, a path on this machine,
    relative to the Federation file."""

    url: FileUrl | None = None
    """Address of a safetensors file, or of a model.safetensors.index.json beside its shards, with http or https.
    Requires sha256. The download is resumed and retried, and uses the controller's https_proxy, http_proxy, all_proxy
    and no_proxy. If the server compresses the response, sha256 is that of the decoded file."""

    sha256: Sha256 | None = None
    """SHA-256 of the file, as 64 hexadecimal digits. For a model in several files, that of their joined contents:
    `cat model-*.safetensors | sha256sum`."""

    federation: ObjectName | None = None
    """Name of an earlier federation in the same namespace, whose controller still runs. `metisfl run` uses that
    federation's last run in the folder metisfl-runs."""

    version: InitialVersion | None = None
    """Which model of the earlier federation is taken. Result, the default: its best version if it keeps one, and
    otherwise the final one. Final: its final version, which may have overfitted."""


_PATH = ("spec", "initialModel")


CONSTRAINTS: tuple[Constraint, ...] = (
    only_for(
        _PATH,
        {
            "file": InitialModelSource.FILE,
            "url": InitialModelSource.URL,
            "federation": InitialModelSource.FEDERATION,
        },
        "if initialModel.from is File, Url or Federation, the field of the same name (file, url or federation) must "
        "be set; the fields for other sources are not allowed",
        selector="from",
        required=True,
    ),
    only_for(
        _PATH,
        {"sha256": (InitialModelSource.FILE, InitialModelSource.URL)},
        "sha256 is allowed only if initialModel.from is File or Url",
        selector="from",
    ),
    only_for(
        _PATH,
        {"version": InitialModelSource.FEDERATION},
        "version is allowed only if initialModel.from is Federation",
        selector="from",
    ),
    require(has("url").implies(has("sha256")), "a url requires the sha256 of its file", _PATH),
)
