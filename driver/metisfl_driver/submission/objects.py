"""The Kubernetes objects for a project: its Federation, and immutable ConfigMaps with its files."""

from __future__ import annotations

import base64
import io
import zipfile
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from metisfl import workspace
from metisfl.display.formatting import size
from metisfl.federation.source import CONTENT_FIELDS, pinned_name, source_sha256
from metisfl.text import listed, plural, shortened
from metisfl_driver.submission import NeedsImageError, SubmissionError
from metisfl_driver.submission.files import has_records
from metisfl_driver.submission.project import Project
from metisfl_driver.submission.requirements import Pinned, pin

MAX_BYTES = 1_000_000
"""Of the compressed files and the pins. A ConfigMap holds 1 MiB."""

_MAX_UNCOMPRESSED_BYTES = 100 * MAX_BYTES
_SERVER_FIELDS = ("uid", "generation", "resourceVersion", "creationTimestamp", "managedFields", "ownerReferences")
_SHOWN_FILES, _SHOWN_LEFT_OUT = 40, 8


@dataclass(frozen=True)
class Submission:
    """`source` and `controller_source`: the ConfigMaps with the files, if any are sent. `pinned`: None if pods install
    nothing."""

    project: Project
    federation: dict[str, Any]
    controller_source: dict[str, Any] | None
    source: dict[str, Any] | None = None
    pinned: Pinned | None = None

    @classmethod
    def of(cls, project: Project, namespace: str | None, index_url: str | None = None) -> Submission:
        """The same files and versions always give the same objects. Raises SubmissionError."""
        federation = _federation(project, namespace)
        default = _has_default_image(project)
        pinned = pin(project.requirements, index_url, default_image=default) if project.requirements else None
        pinned = pinned if pinned and pinned.packages else None
        archive, data = archive_of(project), _pins(pinned) if pinned else {}
        if (total := len(archive) + sum(map(len, data.values()))) > MAX_BYTES:
            raise _too_large(project, f"{size(total)} after compression")
        source = _config_map(federation, data, {workspace.ARCHIVE: base64.b64encode(archive).decode()})
        federation["spec"].setdefault("learner", {})["sourceRef"] = {"name": source["metadata"]["name"]}
        return cls(project, federation, _controller_source(project, federation), source, pinned)

    @classmethod
    def from_image(cls, project: Project, namespace: str | None, image: str) -> Submission:
        """For an image that contains the project."""
        federation = _federation(project, namespace)
        federation["spec"].get("learner", {}).pop("sourceRef", None)
        for group in federation["spec"]["learnerGroups"]:
            if not group.get("external"):
                group["image"] = image
        return cls(project, federation, _controller_source(project, federation))

    @property
    def config_maps(self) -> list[dict[str, Any]]:
        return [each for each in (self.source, self.controller_source) if each]

    def listing(self) -> Iterator[str]:
        """Lines that say what is sent, and what is not."""
        if self.source is not None:
            names = sorted({*self.project.selection.sent, *self.project.embedded})
            yield f"{plural(len(names), 'file')} in ConfigMap {self.source['metadata']['name']}:"
            yield from (f"  {name}" for name in shortened(names, _SHOWN_FILES))
            by_reason = defaultdict(list)
            for name, reason in self.project.selection.left_out.items():
                by_reason[reason].append(name)
            if by_reason:
                yield "not sent, unless named with --include:"
                yield from (
                    f"  {', '.join(shortened(each, _SHOWN_LEFT_OUT))} ({why})" for why, each in by_reason.items()
                )
            if records := [name for name, file in self.project.selection.sent.items() if has_records(file)]:
                yield (
                    f"warning: these files look like tables, and all who can read the namespace's ConfigMaps see "
                    f"them: {listed(records)}; to keep one here, move it to a folder `data`"
                )
        if self.controller_source is not None:
            yield f"the controller gets {', '.join(self.project.controller_files)}, and installs nothing"
        if self.pinned is not None:
            more = len(self.pinned.dependencies)
            dependencies = f", with {more} pinned {'dependency' if more == 1 else 'dependencies'}" if more else ""
            yield f"pods install {', '.join(self.pinned.packages)}{dependencies}"
            yield from (f"warning: {warning}" for warning in self.pinned.warnings)
        if self.project.other_objects:
            yield f"warning: apply these objects of the file with kubectl: {', '.join(self.project.other_objects)}"


def _has_default_image(project: Project) -> bool:
    """Whether any group's pods have it, without variables that may give pip another index."""
    return any(
        group.pods and not (group.image or group.env_from or any(each.name.startswith("PIP_") for each in group.env))
        for group in project.federation.spec.learner_groups
    )


def _federation(project: Project, namespace: str | None) -> dict[str, Any]:
    document = project.federation.model_dump(mode="json", by_alias=True, exclude_unset=True, exclude_none=True)
    meta = {key: value for key, value in document["metadata"].items() if key not in _SERVER_FIELDS}
    return {**document, "metadata": {**meta, **({"namespace": namespace} if namespace else {})}}


def _controller_source(project: Project, federation: dict[str, Any]) -> dict[str, Any] | None:
    """Also names it in `federation`."""
    if not project.controller_files:
        return None
    if (total := sum(len(text.encode()) for text in project.controller_files.values())) > MAX_BYTES:
        raise SubmissionError(f"the controller's Python files have {size(total)}; put them into spec.controller.image")
    source = _config_map(federation, project.controller_files, {})
    federation["spec"].setdefault("controller", {})["sourceRef"] = {"name": source["metadata"]["name"]}
    return source


def _config_map(federation: dict[str, Any], data: dict[str, str], binary: dict[str, str]) -> dict[str, Any]:
    content = {field: files for field, files in zip(CONTENT_FIELDS, (data, binary), strict=True) if files}
    meta = {key: value for key, value in federation["metadata"].items() if key == "namespace"}
    name = pinned_name(federation["metadata"]["name"], source_sha256(content))
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, **meta}, "immutable": True, **content}


def _pins(pinned: Pinned) -> dict[str, str]:
    own = {workspace.OWN_CONSTRAINTS: "".join(f"{line}\n" for line in pinned.constraints)}
    return (own if pinned.constraints else {}) | {
        workspace.REQUIREMENTS: "".join(f"{line}\n" for line in pinned.requirements),
        workspace.CONSTRAINTS: "".join(f"{name}=={version}\n" for name, version in pinned.dependencies.items()),
    }


def archive_of(project: Project) -> bytes:
    sent = project.selection.sent
    try:
        if (total := sum(file.stat().st_size for file in sent.values())) > _MAX_UNCOMPRESSED_BYTES:
            raise _too_large(project, size(total))
        files = {name: file.read_bytes() for name, file in sent.items()}
    except OSError as error:
        raise SubmissionError(f"{error.filename} cannot be read: {error.strerror}") from error
    return zipped(files | {name: text.encode() for name, text in project.embedded.items()})


def zipped(files: Mapping[str, bytes]) -> bytes:
    """Without times and permissions."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name in sorted(files):
            archive.writestr(zipfile.ZipInfo(name), files[name], zipfile.ZIP_DEFLATED, compresslevel=9)
    return content.getvalue()


def _too_large(project: Project, total: str) -> NeedsImageError:
    sizes = sorted(((file.stat().st_size, name) for name, file in project.selection.sent.items()), reverse=True)
    largest = ", ".join(f"{name} ({size(count)})" for count, name in sizes[:3])
    return NeedsImageError(f"the files have {total}, and {size(MAX_BYTES)} can be sent; the largest are {largest}")
