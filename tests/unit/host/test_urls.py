"""Secrets in URLs are not shown."""

from pathlib import Path

import pytest

from metisfl.host.urls import redacted
from metisfl.spec import FederationFile, SpecError
from metisfl_reports.page.content import settings_document


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("is https://a.example/m@1 there?", "is https://a.example/m@1 there?"),
        ("url: 'https://a.example/m?f=UTF-8''m&sig=1'\nb: c", "url: 'https://a.example/m?…'\nb: c"),
        ("http://me:p@ss@proxy:3128 and s3://b/m?sig=1", "http://…@proxy:3128 and s3://b/m?…"),
    ],
)
def test_only_credentials_and_queries_are_hidden(text, expected):
    assert redacted(text) == expected


def starting_from(url):
    initial = f"initialModel={{from: Url, url: '{url}', sha256: {'a' * 64}}}"
    return FederationFile.read(Path("examples/digits/federation.yaml")).federation([initial])


def test_the_page_hides_a_signature():
    assert "url: https://a.example/m?…\n" in settings_document(starting_from("https://a.example/m?sig=1")).yaml


def test_the_refusal_of_a_url_hides_its_signature():
    with pytest.raises(SpecError, match=r"'ftp://a\.example/m\?…' is not allowed"):
        starting_from("ftp://a.example/m?sig=1")
