"""Gives the learners in the controller's documents the names of their sites, which all displays then show. Pure."""

import re

from metisfl.api.documents import FederationDocument, LearnerDocument, WarningDocument
from metisfl.display.formatting import printable
from metisfl.spec import FederationSpec

_LEARNER = re.compile(r"(?<![\w/.-])([a-z0-9][a-z0-9-]*)-(\d+)(?![\w-]|\.\w)")
"""A learner's name in a text, with its group and its ordinal, unless it is part of a path or of a longer name."""


class SiteNames:
    """Puts a group's `siteLabel` in place of its name: `東京` for `site1-0`, or `東京-0` in a larger group."""

    def __init__(self, spec: FederationSpec) -> None:
        self._labels = {group: printable(label) for group, label in spec.group_labels.items()}
        self._only_learners = {f"{group.name}-0" for group in spec.learner_groups if group.size == 1}

    def in_document(self, document: FederationDocument) -> FederationDocument:
        """Return the document with the sites of its learners and warnings, and of those that have not contributed."""
        if not self._labels:
            return document
        trained_on = document.trained_on
        if trained_on and trained_on.missing:
            missing = [self._labels.get(name) or self._in_text(name) for name in trained_on.missing]
            trained_on = trained_on.model_copy(update={"missing": missing})
        named = {
            "learners": list(map(self._in_learner, document.learners)),
            "evaluators": list(map(self._in_learner, document.evaluators)),
            "warnings": list(map(self.in_warning, document.warnings)),
            "trained_on": trained_on,
        }
        return document.model_copy(update=named)

    def in_warning(self, warning: WarningDocument) -> WarningDocument:
        """Return the warning with its learner's site, and with sites in place of the learners in its message."""
        named = {"site": self._site_of(warning.learner), "message": self._in_text(warning.message)}
        return warning.model_copy(update=named)

    def _in_learner(self, learner: LearnerDocument) -> LearnerDocument:
        return learner.model_copy(update={"site": self._site_of(learner.id)})

    def _site_of(self, learner: str) -> str | None:
        site = self._in_text(learner)
        return None if site == learner else site

    def _in_text(self, text: str) -> str:
        return _LEARNER.sub(self._name_of, text)

    def _name_of(self, learner: re.Match[str]) -> str:
        group, ordinal = learner.groups()
        if group not in self._labels:
            return learner[0]
        return self._labels[group] if learner[0] in self._only_learners else f"{self._labels[group]}-{ordinal}"
