"""Progress below a cell of a Jupyter notebook, redrawn in place. It shows the same as a terminal, as HTML."""

import io
from typing import Any

from rich.console import Console, Group, RenderableType
from rich.text import Text

from metisfl.display.progress_lines import ProgressLines
from metisfl.display.training import training_line
from metisfl.spec import Federation
from metisfl_driver.display.interface import Snapshot
from metisfl_driver.display.live import frame, opening

_WIDTH = 110
_HEIGHT = 40
_PAGE = '<pre style="white-space:pre;overflow-x:auto;line-height:1.4">{code}</pre>'


class NotebookDisplay:
    """Shows the progress of a run in one output of a notebook's cell, with notes above it."""

    def __init__(self) -> None:
        self._federation: Federation | None = None
        self._output: Any = None
        self._notes: list[Text] = []
        self._shown: RenderableType = ""
        self._progress_lines = ProgressLines(lambda line: self._add_note(Text(line, style="dim")))

    def open(self, federation: Federation, output: str) -> None:
        self._federation = federation
        if training := training_line(federation.spec):
            self._notes.append(Text(training, style="dim"))
        self._show(opening(federation))

    def show_address(self, address: str) -> None:
        self._add_note(Text.assemble("web page: ", (address, f"link {address}")))

    def update(self, snapshot: Snapshot) -> None:
        if self._federation:
            self._show(frame(self._federation, snapshot, _WIDTH, _HEIGHT))

    def note(self, text: str) -> None:
        self._add_note(Text(text, style="yellow"))

    def progress(self, step: str, done: int, total: int) -> None:
        self._progress_lines(step, done, total)

    def close(self) -> None:
        """Do nothing, so that the last state stays visible in the notebook."""

    def _add_note(self, note: Text) -> None:
        note.no_wrap = True
        note.overflow = "ignore"
        self._notes.append(note)
        self._show(self._shown)

    def _show(self, content: RenderableType) -> None:
        # IPython is only installed where notebooks are.
        from IPython.display import display

        self._shown = content
        bundle = mime_bundle(Group(*self._notes, content))
        if self._output is None:
            self._output = display(bundle, raw=True, display_id=True)
        else:
            self._output.update(bundle, raw=True)


def mime_bundle(content: RenderableType) -> dict[str, str]:
    """HTML and plain text of a renderable, by MIME type."""
    console = Console(
        file=io.StringIO(),
        record=True,
        width=_WIDTH,
        force_terminal=True,
        force_jupyter=False,
        color_system="truecolor",
    )
    console.print(content, crop=False)
    return {
        "text/html": console.export_html(inline_styles=True, code_format=_PAGE, clear=False),
        "text/plain": console.export_text(),
    }
