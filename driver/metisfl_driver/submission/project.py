"""A project: a Federation file, and the files next to it that learners need."""

import json
import posixpath
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path, PurePosixPath

from metisfl import workspace
from metisfl.host.files import TextError, read_text
from metisfl.project.file_rules import Reason
from metisfl.project.form import check_form
from metisfl.project.listing import ALL_MODULES
from metisfl.project.study import also_listing
from metisfl.sites.language_models import has_language_model
from metisfl.spec import Federation, FederationFile, SpecError
from metisfl.spec.loading import federation_file
from metisfl.spec.pods import PodOptions
from metisfl.spec.reading.documents import parse_documents
from metisfl_driver.submission import SubmissionError
from metisfl_driver.submission.files import SelectedFiles, refuse_secrets, select
from metisfl_driver.submission.model_volume import ModelVolume


@dataclass(frozen=True)
class Project:
    """A Federation, and the files that are sent with it."""

    folder: Path
    federation: Federation
    selection: SelectedFiles
    embedded: dict[str, str]
    """The files of a ConfigMap in the Federation file. As in a local run, they replace those in the folder."""

    controller_files: dict[str, str]
    """The Python files for the controller, if the project has a rule or a selection of its own."""

    other_objects: list[str]
    """Kinds and names of further objects in the Federation file, which are not submitted."""

    @classmethod
    def read(cls, path: Path, overrides: Sequence[str] = (), include: Sequence[str] = ()) -> Project:
        """Read the project of a Federation file, or of a folder with federation.yaml. Raises SubmissionError."""
        file = path
        try:
            file = federation_file(path)
            contents = FederationFile.read(file)
            federation = contents.federation(overrides)
            check_form(file)
            learner_source = federation.spec.learner.source_ref
            controller_source = federation.spec.controller.source_ref
            embedded = contents.source(learner_source.name) if learner_source else {}
            embedded_for_controller = contents.source(controller_source.name) if controller_source else {}
            in_config_maps = embedded_for_controller | embedded
            refuse_secrets({name: text.encode() for name, text in in_config_maps.items()})
            selection = select(file.parent, include, federation.spec, in_config_maps)
            modules = _top_level_modules(selection) if _custom_modules(federation) else {}
            submitted_objects = {f"ConfigMap {source.name}" for source in (learner_source, controller_source) if source}
            other_objects = [name for name in _other_object_names(contents) if name not in submitted_objects]
        except SpecError as error:
            raise SubmissionError("\n".join(f"{file}: {problem}" for problem in error.problems)) from error
        except TextError as error:
            raise SubmissionError(f"a Python file in {file.parent} cannot be read: {error}") from error
        except OSError as error:
            raise SubmissionError(f"{error.filename or file} cannot be read: {error.strerror or error}") from error

        modules |= embedded | embedded_for_controller
        controller_needs_files = any(f"{module}.py" in modules for module in _custom_modules(federation))

        project = cls(
            folder=file.parent,
            federation=federation,
            selection=selection,
            embedded=embedded,
            controller_files=modules if controller_needs_files else {},
            other_objects=other_objects,
        )
        if problems := list(project._missing_in_pods()):
            raise SubmissionError("\n".join(f"{file}: {problem}" for problem in problems))
        return project

    @classmethod
    def for_sites(
        cls,
        folder: Path,
        federation: Federation,
        embedded: dict[str, str],
        include: Sequence[str],
        *,
        all_modules: bool,
    ) -> Project:
        """Select the files in `folder` for an existing federation's sites. Raises SubmissionError and OSError."""
        spec = also_listing(federation.spec, ALL_MODULES) if all_modules else federation.spec
        selection = select(folder, include, spec, embedded, records=False)
        return cls(folder, federation, selection, embedded, controller_files={}, other_objects=[])

    @property
    def requirements(self) -> Path | None:
        file = self.folder / workspace.REQUIREMENTS
        return file if file.is_file() else None

    @cached_property
    def model_volume(self) -> ModelVolume | None:
        """The volume for an initial model that is on this machine, and on no volume of the controller. Raises
        SubmissionError if its folder is incomplete."""
        spec = self.federation.spec
        name = spec.initial_model.file
        if name is None or _is_mounted(name, spec.controller):
            return None
        try:
            return ModelVolume.of(
                self.folder / name, self.federation.metadata.name, spec.controller.storage.storage_class_name
            )
        except OSError:
            return None  # `read` reports that the controller would lack the file.
        except ValueError as error:
            raise SubmissionError(f"spec.initialModel.file: {error}") from error

    def data_outside(self) -> list[str]:
        """Return the local paths of data and of a base model that are outside of the project and of all volumes.

        They are not refused, because the learners' image may have the same paths.
        """
        spec = self.federation.spec
        outside = set()
        for group in spec.learner_groups:
            parameters = {**spec.learner.parameters, **group.parameters}
            for name in ("data", "base") if has_language_model(parameters) else ("data",):
                path = parameters.get(name, "")
                is_outside = not _path_in_pods(path).is_relative_to(workspace.DIRECTORY)
                if group.pods and is_outside and not _is_mounted(path, group) and (self.folder / path).exists():
                    outside.add(path)
        return sorted(outside)

    def dockerfile(self, base: str, pip_options: Sequence[str] = ()) -> str:
        """Return a Dockerfile that adds the project's files and requirements to the learner image `base`."""
        folders = defaultdict(list)
        for name in sorted(self.selection.sent):
            folders[posixpath.dirname(name)].append(name)
        lines = [f"FROM {base}", f"WORKDIR {workspace.DIRECTORY}"]
        for folder, names in folders.items():
            target = f"./{folder}/" if folder else "./"
            lines.append(f"COPY --chown=10001:10001 {json.dumps([*names, target])}")
        if self.requirements:
            lines.append(" ".join(["RUN pip install -r", workspace.REQUIREMENTS, *pip_options]))
        lines.append(f"ENV PYTHONPATH={workspace.DIRECTORY}")
        return "\n".join(lines)

    def _missing_in_pods(self) -> Iterator[str]:
        """Describe what the spec names, and a local run would find, but a pod would not."""
        if self.federation.spec.parent is not None:
            yield "spec.parent: this is the federation of an aggregator's group; submit its parent"
        yield from self._missing_code()
        yield from self._missing_for_parameters()
        yield from self._missing_for_controller()

    def _missing_code(self) -> Iterator[str]:
        """Describe the entrypoint's module and the files of the command that the learners' pods would lack."""
        spec = self.federation.spec
        module = spec.learner.entrypoint.partition(":")[0].replace(".", "/")
        for name in (f"{module}.py", f"{module}/__init__.py"):
            if (reason := self._why_not_sent(name)) and name not in self.embedded:
                yield f"spec.learner.entrypoint: {name} is not sent ({reason}); send it with --include {name}"

        for argument in spec.learner.command or ():
            for group in spec.learner_groups:
                is_provided = argument in self.embedded or _is_mounted(argument, group)
                if group.pods and not is_provided and (problem := self._missing_path_text(argument, group)):
                    yield f"spec.learner.command of group {group.name} names {argument}, {problem}"

    def _missing_for_parameters(self) -> Iterator[str]:
        """Describe the paths that parameters name, but that the learners' pods would lack."""
        spec = self.federation.spec
        for group in spec.learner_groups:
            for key, value in {**spec.learner.parameters, **group.parameters}.items():
                if group.pods and not _is_mounted(value, group) and (problem := self._missing_path_text(value, group)):
                    yield f"parameter {key} of group {group.name} names {value}, {problem}"

    def _missing_for_controller(self) -> Iterator[str]:
        """Describe the modules and the initial model that the spec names, but the controller's pod would lack."""
        spec = self.federation.spec
        modules = _custom_modules(self.federation) if spec.controller.image is None else []
        for module in modules:
            package = module.partition(".")[0]
            if (self.folder / package).is_dir() or self._why_not_sent(f"{package}.py"):
                yield (
                    f"the controller only gets the Python files next to the Federation file, and {module} is not one "
                    "that is sent; move it there, or put it into spec.controller.image"
                )

        model_file = None if self.model_volume else spec.initial_model.file
        if model_file is not None and not (posixpath.isabs(model_file) and _is_mounted(model_file, spec.controller)):
            yield (
                f"spec.initialModel.file: the controller's pod has no {model_file}; name a readable file of the "
                "project or one on a volume of spec.controller, or use from: Url"
            )

    def _missing_path_text(self, value: str, group: PodOptions) -> str | None:
        """Return what the group's pods would lack of the path `value`, and what to do, or None if nothing is missing.

        The text is the second half of a sentence that names the path.
        """
        if _looks_like_path(value) and (reason := self._why_not_sent(value)):
            return f"which is not sent ({reason}); {_how_to_send(value, reason)}"

        # A learner that reads all files of a folder would train on some of them without an error.
        prefix = f"{posixpath.normpath(value)}/"
        unlisted = [name for name, reason in self.selection.left_out.items() if reason is Reason.NOT_LISTED]
        in_folder = [name for name in (*self.selection.sent, *unlisted) if name.startswith(prefix)]
        may_name_data = _looks_like_path(value) or any(not name.endswith(".py") for name in in_folder)
        if not may_name_data:
            return None
        for name, reason in self.selection.left_out.items():
            is_needed = name.startswith(prefix) and reason not in (Reason.NOT_NEEDED, Reason.NOT_IMPORTED)
            if is_needed and not _is_mounted(name, group):
                # Keys and links are only sent if --include has their own paths.
                to_include = name if reason in (Reason.KEY, Reason.LINK) else value
                return f"of which {name} is not sent ({reason}); {_how_to_send(to_include, reason)}"
        return None

    def _why_not_sent(self, path: str) -> Reason | None:
        """Return why a path is not sent; None if it is sent at least in part, or is not in the project."""
        name = posixpath.normpath(path)
        if any(PurePosixPath(sent).is_relative_to(name) for sent in self.selection.sent):
            return None
        for left_out, reason in self.selection.left_out.items():
            is_inside_left_out = PurePosixPath(name).is_relative_to(left_out) and (self.folder / name).exists()
            contains_left_out = PurePosixPath(left_out).is_relative_to(name)
            if is_inside_left_out or contains_left_out:
                return reason
        return None


def _looks_like_path(value: str) -> bool:
    return "/" in value or "." in value


def _path_in_pods(path: str) -> PurePosixPath:
    """Return the absolute path that `path` has in a pod, whose working directory holds the project."""
    return PurePosixPath(posixpath.normpath(posixpath.join(workspace.DIRECTORY, path)))


def _how_to_send(path: str, reason: Reason) -> str:
    if reason in (Reason.NOT_LISTED, Reason.NOT_IMPORTED):
        return f"add {path} to that list"
    return f"mount a volume with it below {workspace.DIRECTORY}, or send it with --include {path}"


def _custom_modules(federation: Federation) -> list[str]:
    """The modules that the controller imports."""
    return [entrypoint.partition(":")[0] for entrypoint in federation.spec.controller_entrypoints]


def _top_level_modules(selection: SelectedFiles) -> dict[str, str]:
    """Return the texts of the Python files next to the Federation file. Raises TextError and OSError."""
    return {
        name: read_text(path) for name, path in selection.sent.items() if re.fullmatch(r"[-\w]+\.py", name, re.ASCII)
    }


def _is_mounted(path: str, pods: PodOptions) -> bool:
    """Return whether a path is on one of the volumes that these pods mount."""
    return any(_path_in_pods(path).is_relative_to(str(mount.get("mountPath"))) for mount in pods.volume_mounts)


def _other_object_names(file: FederationFile) -> Iterable[str]:
    """Return "KIND NAME" for each object in the file that is not a Federation."""
    return [
        f"{document.get('kind')} {(document.get('metadata') or {}).get('name')}"
        for document in parse_documents(file.text)
        if isinstance(document, dict) and document.get("kind") != "Federation"
    ]
