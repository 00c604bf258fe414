"""Loads Federations from YAML text and API objects, with error messages that say what to do."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from metisfl.spec.checks import cluster_problems
from metisfl.spec.federation import KIND, Federation, FederationSpec
from metisfl.spec.overrides import apply_override
from metisfl.spec.problems import SpecError, closest, shown
from metisfl.spec.reading.documents import misread_keys, parse_documents, read_yaml
from metisfl.spec.reading.validation import validate
from metisfl.spec.reading.yaml_types import KubectlLoader, Loader
from metisfl.user_code.entrypoints import suggest_entrypoint

__all__ = ["FederationFile", "SpecError", "federation_file", "load_federation", "parse_federation"]


def load_federation(path: Path, overrides: Iterable[str] = ()) -> Federation:
    """The Federation in a YAML file, with `path=value` overrides applied. Other objects in the file are ignored.

    Raises SpecError if the content is invalid, and OSError if the file cannot be read.
    """
    return FederationFile.read(path).federation(overrides)


def parse_federation(document: Mapping[str, Any]) -> Federation:
    """Validate an object from the API server or a YAML reader. Raises SpecError.

    Types and keys are checked as strictly as by the API server: strings are not numbers, numbers are not strings, and
    keys are in camelCase.
    """
    return validate(Federation, document, needs_quotes=True)


def federation_file(path: Path) -> Path:
    """The Federation file of a project's folder, or `path` itself if it is not a folder. Raises OSError."""
    if not path.is_dir():
        return path
    for name in ("federation.yaml", "federation.yml"):
        if (path / name).is_file():
            return path / name
    raise FileNotFoundError("it has no federation.yaml; name the Federation file, or write one with `metisfl new`")


@dataclass(frozen=True)
class FederationFile:
    """The text of a YAML file that contains one Federation, and possibly other objects."""

    text: str

    @classmethod
    def read(cls, path: Path) -> FederationFile:
        """Read a file. Raises SpecError if it is not text, and OSError if it cannot be read."""
        return cls(read_yaml(path))

    def federation(self, overrides: Iterable[str] = ()) -> Federation:
        """The Federation, with `path=value` overrides applied. Numbers need no quotes. Raises SpecError."""
        return validate(Federation, self._document(overrides, Loader), needs_quotes=False)

    def checked(self) -> Federation:
        """Return the Federation after checking it for a cluster.

        Raises SpecError, also for what only works on one machine.
        """
        federation = self.federation()
        problems = [*self.misread_keys(), *cluster_problems(federation)]
        entrypoint = federation.spec.learner.entrypoint
        if meant := suggest_entrypoint(entrypoint):
            # The schema accepts it, because `learner.py` could be a module `py` in a package `learner`.
            problems.append(f"spec.learner.entrypoint: {shown(entrypoint)} names a file; did you mean '{meant}'?")
        if problems:
            raise SpecError(problems)
        return federation

    def misread_keys(self) -> tuple[str, ...]:
        """One problem for each key that kubectl silently changes, such as `no`. Raises SpecError."""
        return tuple(misread_keys(self._document((), KubectlLoader)))

    def kubectl_problems(self) -> tuple[str, ...]:
        """Return a problem for each value that `kubectl apply` would refuse, such as a decimal number without
        quotes.
        """
        try:
            parse_federation(self._document((), KubectlLoader))
        except SpecError as error:
            return error.problems
        return ()

    def source(self, config_map: str) -> dict[str, str]:
        """The files in the ConfigMap of this name, by file name; empty if there is no such ConfigMap.

        Raises SpecError if the file is not YAML, or if the ConfigMap's data are not text.
        """
        for document in parse_documents(self.text):
            if not isinstance(document, dict) or document.get("kind") != "ConfigMap":
                continue
            metadata = document.get("metadata")
            data = document.get("data") or {}
            if not isinstance(metadata, dict) or metadata.get("name") != config_map:
                continue
            if not isinstance(data, dict) or not all(isinstance(text, str) for text in data.values()):
                raise SpecError([f"ConfigMap {config_map}: data must be a mapping of file names to text"])
            return {str(name): text for name, text in data.items()}
        return {}

    def _document(self, overrides: Iterable[str], reader: type[Loader]) -> dict[str, Any]:
        """Parse the file with `reader`, and return its Federation with the overrides applied, but not yet validated."""
        document = _only_federation(list(parse_documents(self.text, reader)))
        for override in overrides:
            spec = document.setdefault("spec", {})
            if not isinstance(spec, dict):
                break
            apply_override(spec, override, FederationSpec)
        return document


def _only_federation(documents: list[Any]) -> dict[str, Any]:
    """Return the one document of kind Federation. Raises SpecError if there is none, or more than one."""
    federations = [document for document in documents if isinstance(document, dict) and document.get("kind") == KIND]
    if len(federations) == 1:
        return federations[0]
    if federations:
        raise SpecError([f"the file must hold one object of kind {KIND}, and holds {len(federations)}"])
    raise SpecError([f"the file holds no object of kind {KIND}{_what_was_found(documents)}"])


def _what_was_found(documents: list[Any]) -> str:
    """Describe what a file contains instead of a federation, as the end of a message, with its leading punctuation."""
    objects = [document for document in documents if document is not None]
    if not objects:
        return ": it is empty"
    if not all(isinstance(document, dict) for document in objects):
        return "; a Kubernetes object is a mapping with apiVersion, kind, metadata and spec"

    kinds = [document.get("kind") for document in objects]
    if None in kinds and len(kinds) == 1:
        misspelt_key = closest("kind", (str(key) for key in objects[0]))
        if misspelt_key:
            return f"; 'kind' is missing; did you misspell it as {misspelt_key!r}?"
        return "; 'kind' is missing"
    advice = f"; write it {KIND}" if closest(KIND, map(str, kinds)) else ""
    return f"; kinds found: {', '.join(shown(kind) for kind in kinds)}{advice}"
