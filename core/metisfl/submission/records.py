"""Recognises the rows of a table by their form, whatever the type of the file. Pure.

Records are a run of items with the same fields: lines with the same separator, or objects, lists and tuples in JSON,
YAML, TOML, SQL or Python. A list of numbers is a table with one column. Free text about persons is not recognised.
"""

from __future__ import annotations

import ast
import csv
import json
import re
import tomllib
import warnings
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from itertools import groupby
from pathlib import PurePosixPath
from typing import Any

import yaml

from metisfl.host.files import TextError, decoded

MIN_RECORDS = 5
_MIN_IN_CODE = 20
"""Code often has short tables of constants."""

_MIN_IN_COLUMN = 20
"""Settings often have short lists of numbers."""

_NUMBER = re.compile(r"[-+]?[\d.,:/-]*\d(e[-+]?\d+)?", re.IGNORECASE)
_NOT_A_ROW = re.compile(r"(#|--|//|;|\[\w[^,]*\]$|\{[{%#]|[\w.\"'\[\]-]+ *([<>~!=]?=|[<>]|:( |$)))")
"""Comments, sections, templates, assignments and requirements."""

_SQL_CODE = re.compile(r"\w\(|[=<>]|\b(AS|WHEN|AND|OR|IN)\b")
_SQL_ROWS = re.compile(r"\bINSERT\b[^;]{0,2000}?\bVALUES\s*\(\s*(NULL|N?['\"]|[-+.\d])|\bFROM\s+stdin\b", re.IGNORECASE)


def looks_like_records(name: str, content: bytes) -> bool:
    try:
        text = decoded(content)
    except TextError:
        text = content.decode("latin-1")
    if (suffix := PurePosixPath(name).suffix.lower()) == ".py":
        return _code_has_records(text)
    if _SQL_ROWS.search(text):
        return True
    if (document := _parsed(text, suffix)) is not None:
        return _has_records(document, set())
    return _has_rows(text, MIN_RECORDS, is_query=suffix == ".sql")


def _parsed(text: str, suffix: str) -> Any:
    """The lists and mappings in the text; None if it is not such a document."""
    with suppress(ValueError, RecursionError):
        return _container(json.loads(text))
    with suppress(ValueError, RecursionError):
        return [json.loads(line) for line in text.splitlines() if line.strip()]
    with suppress(ValueError, RecursionError, yaml.YAMLError):
        if suffix == ".toml":
            return tomllib.loads(text)
        if suffix in (".yaml", ".yml"):
            documents = list(yaml.safe_load_all(text))
            return documents if all(map(_container, documents)) else None
    return None


def _container(value: Any) -> Any:
    return value if isinstance(value, list | dict) else None


def _has_records(value: Any, seen: set[int]) -> bool:
    """`seen`: YAML can name the same list many times."""
    if isinstance(value, str):
        return "\n" in value and _has_rows(value, MIN_RECORDS)
    if _container(value) is None or id(value) in seen:
        return False
    seen.add(id(value))
    items = list(value.values()) if isinstance(value, dict) else value
    # Objects with the same fields, lists of the same length, or columns of the same length.
    shapes = Counter(frozenset(each) if isinstance(each, dict) else len(each) for each in items if _container(each))
    for shape, count in shapes.items():
        short, long = sorted((count, shape if isinstance(shape, int) else len(shape)))
        if short >= 2 and long >= MIN_RECORDS:
            return True
    objects = [each for each in items if isinstance(each, dict)]
    if sum(count >= MIN_RECORDS for count in Counter(key for each in objects for key in each).values()) >= 2:
        return True  # Missing values are often left out.
    if isinstance(value, list) and sum(type(each) in (int, float) for each in value) >= _MIN_IN_COLUMN:
        return True
    return any(_has_records(each, seen) for each in items)


def _has_rows(text: str, least: int, *, is_query: bool = False) -> bool:
    lines = [line.strip(" ") for line in text.splitlines() if line.strip() and not _NOT_A_ROW.match(line.strip())]
    if _longest_run(int(bool(_NUMBER.fullmatch(line))) for line in lines) >= _MIN_IN_COLUMN:
        return True
    return any(_longest_run(_width(line, mark, is_query) for line in lines) >= least for mark in ",;\t| ")


def _width(line: str, separator: str, is_query: bool) -> int:
    """The number of cells; 0 if the line is no row. Sentences and queries also have spaces and commas, but few
    numbers."""
    try:
        cells = line.split() if separator == " " else next(csv.reader([line], delimiter=separator))
    except csv.Error:
        return 0
    if is_query and _SQL_CODE.search(line):
        return 0
    has_number = any(_NUMBER.fullmatch(cell.strip(" ()\"'")) for cell in cells)
    is_row = sum(bool(cell.strip()) for cell in cells) >= 2 and (has_number or not (is_query or separator == " "))
    # Cells with spaces, and empty ones, change the number of words in a row of fixed width.
    is_aligned = separator == " " and "  " in line
    return 0 if not is_row else 1 if is_aligned else len(cells)


def _longest_run(widths: Iterator[int]) -> int:
    return max((len(list(run)) for width, run in groupby(widths) if width), default=0)


def _code_has_records(source: str) -> bool:
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return False
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and _has_rows(node.value, _MIN_IN_CODE):
            return True
        if isinstance(node, ast.List | ast.Tuple) and len(node.elts) >= _MIN_IN_CODE:
            with suppress(ValueError, TypeError, RecursionError):
                items = [list(each) if isinstance(each, tuple) else each for each in ast.literal_eval(node)]
                if _has_records(items, set()):
                    return True
    return False
