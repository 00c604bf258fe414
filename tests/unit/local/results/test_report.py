"""The report as a file; tests/browser looks at it."""

import re
from base64 import b64encode
from hashlib import sha256
from html.parser import HTMLParser
from pathlib import Path

from metisfl.api import FederationState
from metisfl_driver.local.results.record import RunRecord, installed_versions
from metisfl_driver.local.results.report import render, write_report
from metisfl_reports.page import headers, live_page
from tests.support.local_samples import record


class Page(HTMLParser):
    """Collects what could reach out of the page, its scripts and styles, and the nesting of its elements."""

    VOID = frozenset({"meta", "link", "br", "input"})

    def __init__(self, text: str) -> None:
        super().__init__()
        self.references: list[str] = []
        self.texts: dict[str, list[str]] = {"script": [], "style": []}
        self.open: list[str] = []
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag not in self.VOID:
            self.open.append(tag)
        if tag in self.texts:
            self.texts[tag].append("")
        self.references += [value or "" for name, value in attrs if name in ("src", "href", "xlink:href", "action")]

    def handle_data(self, data: str) -> None:
        if self.open and self.open[-1] in self.texts:
            self.texts[self.open[-1]][-1] += data

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag


def test_the_page_is_whole_and_reaches_for_nothing() -> None:
    page = Page(render(record()))
    assert page.open == []
    assert all(reference.startswith(("#", "data:")) for reference in page.references)


def test_only_the_pages_own_script_and_style_may_run() -> None:
    for text, policy in ((render(record()), ""), (live_page(), headers()["Content-Security-Policy"])):
        page = Page(text)
        policy = policy or re.findall(r'http-equiv="Content-Security-Policy" content="([^"]+)"', text)[0]
        for kind, content in (("script", page.texts["script"][-1]), ("style", page.texts["style"][0])):
            digest = b64encode(sha256(content.encode()).digest()).decode()
            assert f"{kind}-src 'sha256-{digest}';" in policy
        assert policy.startswith("default-src 'none';")
        assert "unsafe" not in policy


def test_data_cannot_end_the_element_that_holds_it() -> None:
    page = Page(render(record(2, FederationState.FAILED, message="</script><script>alert(1)</script>")))
    assert len(page.texts["script"]) == 2


def test_the_report_is_written_as_utf8(tmp_path: Path) -> None:
    write_report(record(), tmp_path / "report.html")
    assert "≥ 0.97" in (tmp_path / "report.html").read_text(encoding="utf-8")


def test_a_record_survives_its_file() -> None:
    original = record()
    assert RunRecord.model_validate_json(original.model_dump_json(by_alias=True)) == original


def test_versions_name_what_decides_the_numbers() -> None:
    assert {"metisfl", "Python", "numpy"} <= installed_versions().keys()
