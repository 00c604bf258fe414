"""The web page of a federation, which a controller serves live, and which is also the report of a run.

It is a single document with its style, script and data. So it needs no other server, and a report can be opened as a
file. The script consists of modules, which are joined here.
"""

import re
from base64 import b64encode
from functools import cache
from hashlib import sha256
from importlib.resources import files
from string import Template
from typing import TYPE_CHECKING

from pydantic import BaseModel

from metisfl.api.changes import ChangesDocument
from metisfl_reports.page.comparison import RunComparison

if TYPE_CHECKING:
    from metisfl_reports.publication import Publication

_MODULES = (
    *("format", "elements", "activities", "state", "coverage", "series", "spans", "charts", "table", "plot"),
    *("summary", "about", "warnings", "metrics", "flow", "statistics", "confusion", "roc", "calibration"),
    *("forest", "survival", "decision", "analyses"),
    *("sites", "timeline", "learners", "models", "rounds"),
    *("sections", "connection", "main"),
)
"""The modules of the live page's script. Each only imports from those before it."""

_COMPARISON_MODULES = ("format", "elements", "series", "charts", "table", "comparison")
_PUBLICATION_MODULES = (
    *("format", "elements", "series", "charts", "table", "plot", "flow", "statistics", "calibration"),
    *("forest", "survival", "decision", "analyses", "publication"),
)

_OWN_SERVER = "'self'"
_IMPORT_OR_EXPORT = re.compile(r"^(import .*\n|export )", re.MULTILINE)


def live_page() -> str:
    """The page that shows the controller that serves it."""
    return _page("null", connect=_OWN_SERVER)


def report_page(data: ChangesDocument) -> str:
    """Return the page as a report, which contains `data` and connects to no server."""
    return _page(_embeddable_json(data), connect="'none'")


def comparison_page(data: RunComparison) -> str:
    """The page of `metisfl compare`."""
    return _framed_page(data, "Comparison of runs", "comparison.html", _COMPARISON_MODULES)


def publication_page(data: Publication) -> str:
    """The page of the results for publication. It has nothing else of the run."""
    return _framed_page(data, "Results for publication", "publication.html", _PUBLICATION_MODULES)


def _framed_page(data: BaseModel, title: str, sections: str, modules: tuple[str, ...]) -> str:
    """Render a page without a server. `sections` names the asset whose HTML is put into the common frame."""
    return _page(
        _embeddable_json(data),
        connect="'none'",
        template="frame.html",
        modules=modules,
        title=title,
        sections=_asset(sections),
    )


def _embeddable_json(data: BaseModel) -> str:
    # In a script element, only this character can start markup.
    return data.model_dump_json(by_alias=True, exclude_none=True).replace("<", "\\u003c")


def headers() -> dict[str, str]:
    """HTTP headers for the live page."""
    return {
        "Content-Security-Policy": f"{_policy(_OWN_SERVER, _MODULES)}; frame-ancestors 'none'",
        "Cache-Control": "no-cache",
        "Referrer-Policy": "no-referrer",
        "X-Content-Type-Options": "nosniff",
    }


def _page(
    data: str, connect: str, template: str = "page.html", modules: tuple[str, ...] = _MODULES, **texts: str
) -> str:
    """Fill an HTML template with the style, the script, the JSON text `data`, and the further placeholders in `texts`.

    `connect` is the value of `connect-src` in the Content-Security-Policy, which says where the page may send requests.
    """
    parts = {"policy": _policy(connect, modules), "style": _asset("page.css"), "script": joined(*modules)}
    return Template(_asset(template)).substitute(parts, data=data, **texts)


@cache
def _policy(connect: str, modules: tuple[str, ...]) -> str:
    """The Content-Security-Policy, which only allows what the page itself contains."""
    style = _digest(_asset("page.css"))
    script = _digest(joined(*modules))
    return (
        f"default-src 'none'; script-src '{script}'; style-src '{style}'; img-src data:; connect-src {connect}; "
        "base-uri 'none'; form-action 'none'"
    )


@cache
def joined(*modules: str) -> str:
    """Concatenate JavaScript modules into one script, without their imports and `export` keywords."""
    return "\n".join(_IMPORT_OR_EXPORT.sub("", _asset(f"{name}.js")) for name in modules)


@cache
def _asset(name: str) -> str:
    return (files(__name__) / "assets" / name).read_text(encoding="utf-8")


def _digest(text: str) -> str:
    """Return the hash by which a Content-Security-Policy allows an inline script or style with this text."""
    return f"sha256-{b64encode(sha256(text.encode()).digest()).decode()}"
