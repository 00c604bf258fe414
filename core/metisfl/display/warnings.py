"""The federation's warnings as lines for a terminal."""

from collections.abc import Iterable, Sequence

from metisfl.api import WarningDocument
from metisfl.api.warnings import FINAL_REASONS

WIDENED_NOTE = (
    "trainable 16-bit parameters are trained and saved in float32, so that small steps count; keep_bfloat16=True keeps "
    "bfloat16"
)


def warning_lines(warnings: Iterable[WarningDocument]) -> list[str]:
    """One line for each warning. Learners with the same warning share a line."""
    learners_by_warning: dict[WarningDocument, list[str]] = {}
    for warning in warnings:
        without_learner = warning.model_copy(update={"learner": "", "site": None})
        learners_by_warning.setdefault(without_learner, []).append(warning.site or warning.learner)

    lines = []
    for warning, names in learners_by_warning.items():
        joined_names = ", ".join(name for name in sorted(names) if name)
        lines.append(str(warning.model_copy(update={"learner": joined_names})))
    return lines


def during_run(warnings: Iterable[WarningDocument]) -> list[WarningDocument]:
    """The warnings to show while a run goes on. Those about the final version belong below its summary."""
    return [warning for warning in warnings if warning.reason not in FINAL_REASONS]


def closing_lines(warnings: Sequence[WarningDocument], shown: Iterable[WarningDocument]) -> list[str]:
    """The warnings at the end of a run. Those that were `shown` during the run are only named."""
    new_warnings = NewWarnings(shown)
    shown_reasons = sorted({warning.reason for warning in warnings if new_warnings.has_shown(warning)})
    lines = new_warnings.lines(warnings)
    if shown_reasons:
        lines.append(f"see the warnings above: {', '.join(shown_reasons)}")
    return lines


class NewWarnings:
    """Finds the warnings and notes that have not been shown yet."""

    def __init__(self, shown: Iterable[WarningDocument] = ()) -> None:
        self._shown = {(warning.reason, warning.learner): warning for warning in shown}
        self._shown_notes: set[str] = set()

    @property
    def shown(self) -> list[WarningDocument]:
        return list(self._shown.values())

    def has_shown(self, warning: WarningDocument) -> bool:
        return (warning.reason, warning.learner) in self._shown

    def note_lines(self, notes: Iterable[str]) -> list[str]:
        """Return the lines for new notes, which then count as shown."""
        new_notes = [note for note in notes if note not in self._shown_notes]
        self._shown_notes.update(new_notes)
        return [f"note: {note}" for note in new_notes]

    def lines(self, warnings: Iterable[WarningDocument]) -> list[str]:
        """Return the lines for new warnings, which then count as shown.

        A message is not repeated for another learner.
        """
        shown_messages = {(entry.reason, entry.message) for entry in self.shown}
        new_warnings = [entry for entry in warnings if not self.has_shown(entry)]
        self._shown |= {(entry.reason, entry.learner): entry for entry in new_warnings}

        shortened = []
        for warning in new_warnings:
            is_known = (warning.reason, warning.message) in shown_messages
            shortened.append(warning.model_copy(update={"message": "as above"}) if is_known else warning)
        return [f"warning: {line}" for line in warning_lines(shortened)]
