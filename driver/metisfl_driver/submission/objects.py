"""The Kubernetes objects for a project: its Federation, and immutable ConfigMaps with its files."""

import base64
import io
import zipfile
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from metisfl import workspace
from metisfl.display.formatting import size
from metisfl.federation.source import CONTENT_FIELDS, pinned_name, source_sha256
from metisfl.project.file_rules import has_records
from metisfl.project.study import kept_from
from metisfl.text import listed, plural, shortened
from metisfl_driver.submission import NeedsImageError, SubmissionError, learner_image
from metisfl_driver.submission.project import Project
from metisfl_driver.submission.requirements import Pinned, Pods, pin

MAX_BYTES = 1_000_000
"""The size limit for the compressed files and the pins together. A ConfigMap holds 1 MiB."""

_MAX_UNCOMPRESSED_BYTES = 100 * MAX_BYTES
_SERVER_FIELDS = ("uid", "generation", "resourceVersion", "creationTimestamp", "managedFields", "ownerReferences")
_SHOWN_FILES = 40
_SHOWN_LEFT_OUT = 8
_SHOWN_PACKAGES = 40


@dataclass(frozen=True)
class Submission:
    """The objects that are sent to the cluster for a project.

    `source` and `controller_source` are the ConfigMaps with the files, if any are sent. `pinned` is None if pods
    install nothing.
    """

    project: Project
    federation: dict[str, Any]
    controller_source: dict[str, Any] | None
    source: dict[str, Any] | None = None
    pinned: Pinned | None = None

    @classmethod
    def of(cls, project: Project, namespace: str | None, index_url: str | None = None) -> Submission:
        """Return the objects for a project. The same files and versions give the same ones. Raises SubmissionError."""
        federation = _federation_manifest(project, namespace)
        pinned = _pin_requirements(project, index_url)
        archive = archive_of(project)
        data = _requirement_files(pinned) if pinned else {}
        total_bytes = len(archive) + sum(map(len, data.values()))
        if total_bytes > MAX_BYTES:
            raise _too_large_error(project, f"{size(total_bytes)} after compression")

        source = _config_map(federation, data, {workspace.ARCHIVE: base64.b64encode(archive).decode()})
        federation["spec"].setdefault("learner", {})["sourceRef"] = {"name": source["metadata"]["name"]}
        return cls(project, federation, _controller_source(project, federation), source, pinned)

    @classmethod
    def from_image(cls, project: Project, namespace: str | None, image: str) -> Submission:
        """Return the objects for a project whose learners run from an image that contains it."""
        federation = _federation_manifest(project, namespace)
        federation["spec"].get("learner", {}).pop("sourceRef", None)
        for group in federation["spec"]["learnerGroups"]:
            if not group.get("external"):
                group["image"] = image
        return cls(project, federation, _controller_source(project, federation))

    @property
    def config_maps(self) -> list[dict[str, Any]]:
        return [config_map for config_map in (self.source, self.controller_source) if config_map]

    def listing(self) -> Iterator[str]:
        """Lines that say what is sent, and what is not."""
        if self.source is not None:
            yield from _source_lines(self.project, self.source["metadata"]["name"])
            yield from (f"warning: {warning}" for warning in self.project.selection.warnings)
        if self.controller_source is not None:
            yield f"the controller gets {', '.join(self.project.controller_files)}, and installs nothing"
        if volume := self.project.model_volume:
            yield f"the controller gets {volume.path.name} on the volume {volume.claim}"
        if self.pinned is not None:
            yield from _installation_lines(self.pinned, _pods(self.project))
        yield from self._notes_on_copy()
        if self.project.other_objects:
            yield f"warning: apply these objects of the file with kubectl: {', '.join(self.project.other_objects)}"

    def _notes_on_copy(self) -> Sequence[str]:
        """Return what the controller will find when it copies the code."""
        if self.source is None:
            return ["note: the run keeps no copy of code in an image; keep that code unchanged to use the model"]
        with TemporaryDirectory() as folder:
            Path(folder, workspace.ARCHIVE).write_bytes(base64.b64decode(self.source["binaryData"][workspace.ARCHIVE]))
            return kept_from(self.project.federation.spec, [Path(folder)])[1]


def _source_lines(project: Project, config_map: str) -> Iterator[str]:
    """List the files that are sent to the learners, and those that are left out."""
    names = sorted({*project.selection.sent, *project.embedded})
    yield f"{plural(len(names), 'file')} in ConfigMap {config_map}:"
    for name in shortened(names, _SHOWN_FILES):
        yield f"  {name}"

    by_reason = defaultdict(list)
    for name, reason in project.selection.left_out.items():
        if not project.model_volume or not (project.folder / name).is_relative_to(project.model_volume.path):
            by_reason[reason].append(name)
    if by_reason:
        yield "not sent, unless in learner.files or --include:"
    for reason, left_out in by_reason.items():
        yield f"  {', '.join(shortened(left_out, _SHOWN_LEFT_OUT))} ({reason})"
    for path in project.data_outside():
        yield f"not sent: {path}, which is outside of the project; pods need it on a volume or in their image"

    records = [name for name, file in project.selection.sent.items() if has_records(file)]
    if records:
        yield (
            f"warning: these files look like tables, and all who can read the namespace's ConfigMaps see "
            f"them: {listed(records)}; to keep one here, move it to a folder `data`"
        )


def _installation_lines(pinned: Pinned, pods: Pods) -> Iterator[str]:
    if pinned.installed:
        condition = ", unless their image has them" if pods.other_image else ""
        yield f"pods install {listed(pinned.installed, _SHOWN_PACKAGES)}{condition}"
    if pinned.installed and learner_image.CPU_INDEX in pinned.requirements:
        yield f"pods download with {learner_image.CPU_INDEX}"
    if pinned.kept:
        yield f"pods keep the image's {listed(pinned.kept, _SHOWN_PACKAGES)}"
    for warning in pinned.warnings:
        yield f"warning: {warning}"


def _pin_requirements(project: Project, index_url: str | None) -> Pinned | None:
    """Return the project's pinned requirements; None if pods have nothing to install."""
    if not project.requirements:
        return None
    pinned = pin(project.requirements, index_url, _pods(project))
    return pinned if pinned.packages else None


def _pods(project: Project) -> Pods:
    groups = [group for group in project.federation.spec.learner_groups if group.pods]
    with_default_image = [group for group in groups if not group.image]
    may_configure_pip = [
        bool(group.env_from) or any(variable.name.startswith("PIP_") for variable in group.env)
        for group in with_default_image or groups
    ]
    return Pods(
        default_image=bool(with_default_image),
        other_image=len(with_default_image) < len(groups),
        pip_settings=all(may_configure_pip),
    )


def _federation_manifest(project: Project, namespace: str | None) -> dict[str, Any]:
    """Return the project's Federation as a manifest, without the metadata that the API server sets."""
    document = project.federation.model_dump(mode="json", by_alias=True, exclude_unset=True, exclude_none=True)
    if project.model_volume:
        project.model_volume.mount_in(document["spec"])
    meta = {key: value for key, value in document["metadata"].items() if key not in _SERVER_FIELDS}
    if namespace:
        meta["namespace"] = namespace
    return {**document, "metadata": meta}


def _controller_source(project: Project, federation: dict[str, Any]) -> dict[str, Any] | None:
    """Return the ConfigMap with the controller's files, if it has any, and name it in `federation`."""
    if not project.controller_files:
        return None
    total_bytes = sum(len(text.encode()) for text in project.controller_files.values())
    if total_bytes > MAX_BYTES:
        raise SubmissionError(
            f"the controller's Python files have {size(total_bytes)}; put them into spec.controller.image"
        )
    source = _config_map(federation, project.controller_files, {})
    federation["spec"].setdefault("controller", {})["sourceRef"] = {"name": source["metadata"]["name"]}
    return source


def _config_map(federation: dict[str, Any], data: dict[str, str], binary: dict[str, str]) -> dict[str, Any]:
    """Return an immutable ConfigMap with these files, named after the federation and a digest of its content."""
    content = {field: files for field, files in zip(CONTENT_FIELDS, (data, binary), strict=True) if files}
    namespace_field = {key: value for key, value in federation["metadata"].items() if key == "namespace"}
    name = pinned_name(federation["metadata"]["name"], source_sha256(content))
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, **namespace_field},
        "immutable": True,
        **content,
    }


def _requirement_files(pinned: Pinned) -> dict[str, str]:
    """Return the texts of the files that tell pods what to install, by their names."""
    files = {}
    if pinned.constraints:
        files[workspace.OWN_CONSTRAINTS] = "".join(f"{line}\n" for line in pinned.constraints)
    files[workspace.REQUIREMENTS] = "".join(f"{line}\n" for line in pinned.requirements)
    files[workspace.CONSTRAINTS] = "".join(f"{name}=={version}\n" for name, version in pinned.dependencies.items())
    return files


def archive_of(project: Project) -> bytes:
    """Return a ZIP archive with the project's selected and embedded files. Raises SubmissionError."""
    sent = project.selection.sent
    try:
        total_bytes = sum(file.stat().st_size for file in sent.values())
        if total_bytes > _MAX_UNCOMPRESSED_BYTES:
            raise _too_large_error(project, size(total_bytes))
        files = {name: file.read_bytes() for name, file in sent.items()}
    except OSError as error:
        raise SubmissionError(f"{error.filename} cannot be read: {error.strerror}") from error
    return zipped(files | {name: text.encode() for name, text in project.embedded.items()})


def zipped(files: Mapping[str, bytes]) -> bytes:
    """Return a ZIP archive without times and permissions, so that the same files give the same bytes."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name in sorted(files):
            archive.writestr(zipfile.ZipInfo(name), files[name], zipfile.ZIP_DEFLATED, compresslevel=9)
    return content.getvalue()


def _too_large_error(project: Project, total: str) -> NeedsImageError:
    """Return the error for files that are too large to send. It names the three largest."""
    sizes = sorted(((file.stat().st_size, name) for name, file in project.selection.sent.items()), reverse=True)
    largest = ", ".join(f"{name} ({size(file_bytes)})" for file_bytes, name in sizes[:3])
    return NeedsImageError(f"the files have {total}, and {size(MAX_BYTES)} can be sent; the largest are {largest}")
