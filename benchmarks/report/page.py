"""Fills the templates: that of the page of benchmarks, and that of the README's figures."""

from functools import partial
from pathlib import Path

import jinja2

from benchmarks.compare import plan
from benchmarks.compare.training import cases, records
from benchmarks.report import comparisons, large, plots, readme, scaling, sources, stress, tables, words
from benchmarks.report.comparisons import Comparison
from benchmarks.report.training import ManyClients, Training
from benchmarks.suite.records import figures_of

BEGIN = "<!-- figures: written by make bench-report -->\n"
END = "<!-- end of figures -->\n"


def write(results: Path, page: Path) -> None:
    """Write the page, and its plot into the folder `images` beside it."""
    page.parent.mkdir(parents=True, exist_ok=True)
    page.write_text(render(results, page.parent / "images"), encoding="utf-8")


def render(results: Path, images: Path) -> str:
    """The page's text. Its plot is drawn into `images`."""
    return _render("benchmarks.md.j2", results, images=images)


def with_figures(text: str, results: Path) -> str:
    """The README's text with the figures of these results. Raises ValueError if it lacks BEGIN or END."""
    return text[: text.index(BEGIN)] + BEGIN + _render("readme.md.j2", results) + text[text.index(END) :]


def _render(template: str, results: Path, **context: Path) -> str:
    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(Path(__file__).with_name("templates")),
        undefined=jinja2.StrictUndefined,
        keep_trailing_newline=True,
        trim_blocks=True,
        autoescape=False,
    )
    environment.filters |= {
        "seconds": words.seconds,
        "percent": words.percent,
        "size": words.bytes_,
        "machine": words.machine,
    }
    return environment.get_template(template).render(
        results=results,
        figures=partial(figures_of, results),
        compared={part: Comparison.read(results, part) for part in plan.PARTS},
        training=Training.read(results),
        many_clients=ManyClients.read(results),
        cases=cases,
        records=records,
        comparisons=comparisons,
        large=large,
        plots=plots,
        readme=readme,
        scaling=scaling,
        sources=sources,
        stress=stress,
        tables=tables,
        **context,
    )
