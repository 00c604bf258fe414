"""Tells files of records from settings by one rule: a file holds records if most of it is a table. Pure.

A table is five or more rows with the same fields, or fewer if the file has nothing else. Rows are the lines of a text,
the entries of a list or mapping in JSON, YAML, TOML or INI, and whatever SQL inserts. In any other text, such as XML or
JSON that is cut off, rows show as names of fields that recur. A long list of numbers is a table with one column. Free
text is not recognised. An entry with the key `_target_` describes a Python object, and is not a row.
"""

import ast
import configparser
import csv
import io
import json
import re
import tomllib
import warnings
from collections import Counter
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Any

import yaml

from metisfl.host.files import TextError, decoded
from metisfl.project.remembering import remembered

MIN_RECORDS = 5
_MIN_IN_CODE = 20
"""The fewest rows that count as a table in Python code, which often has short tables of constants."""

_MIN_IN_COLUMN = 20
"""The fewest numbers in a list that count as a column. Settings often have short lists of numbers."""

_MAX_LINES_OF_FIELD = 3
"""The most lines that one field of a record takes. In XML, a value and its two tags can each have a line."""

_FIELD = re.compile(r"""(?:^|[{,])[ \t]*['"]?(\w[\w .-]{0,60})['"]? *[:=](?!=)""", re.MULTILINE)
_XML_FIELD = re.compile(r"""<(\w[\w:.-]*)|\s([\w:.-]+)=['"]""")
_SETTINGS_SUFFIXES = (".yaml", ".yml", ".toml")
_NUMBER = re.compile(r"[-+]?[\d.,:/-]*\d(e[-+]?\d+)?", re.IGNORECASE)
_COMMENT = re.compile(r"\s*(#(?!\d)|--|//)")
_SETTING = re.compile(r"\s*(\{[{%#]|[\w.\"'\[\]-]+ *([<>~!=]?=|[<>]|:( |$)))")
"""The beginning of a template's tag, an assignment or a requirement."""

_SQL_ROWS = re.compile(r"\bINSERT\b[^;]{0,2000}?\bVALUES\s*\(\s*(NULL|N?['\"]|[-+.\d])|\bFROM\s+stdin\b", re.IGNORECASE)
_PARSE_ERRORS = (ValueError, TypeError, SyntaxError, RecursionError, MemoryError, yaml.YAMLError, configparser.Error)


@remembered
def looks_like_records(name: str, content: bytes) -> bool:
    """Whether a file is mostly a table. For Python code, the rule applies to each long constant in it."""
    try:
        text = decoded(content)
    except TextError:
        text = content.decode("latin-1")

    suffix = PurePosixPath(name).suffix.lower()
    if suffix == ".py":
        return _code_has_table(text)
    if _SQL_ROWS.search(text):
        return True

    with suppress(*_PARSE_ERRORS), warnings.catch_warnings(action="ignore"):
        document = _parse_document(text, suffix)
        if _has_structure(document):
            return _document_is_table(document, lists_may_nest=suffix not in _SETTINGS_SUFFIXES)

    # The file has no structure that a parser finds, so it is judged as text.
    if suffix == ".sql":
        return _text_is_table(text, is_query=True)
    return _fields_recur(text) or _text_is_table(text)


def _has_structure(document: Any) -> bool:
    """Whether a parsed document is a mapping, a column or a nested list. Plain text often parses as a single value."""
    is_nested = any(map(_is_container, _entries(document)))
    return is_nested or isinstance(document, dict) or _is_column(document)


def _parse_document(text: str, suffix: str) -> Any:
    """Parse a document in the format that its suffix suggests. Raises one of `_PARSE_ERRORS`."""
    if suffix in (".yaml", ".yml"):
        documents = list(yaml.safe_load_all(text))
        return documents[0] if len(documents) == 1 else documents
    if suffix == ".toml":
        return tomllib.loads(text)
    if suffix in (".ini", ".cfg"):
        parser = configparser.ConfigParser(interpolation=None, default_section="")
        parser.read_string(text)
        return {name: dict(parser[name]) for name in parser.sections()}
    with suppress(ValueError):
        return json.loads(text)
    with suppress(ValueError):
        return [json.loads(line) for line in text.splitlines() if line.strip()]
    return ast.literal_eval(text)


def _document_is_table(document: Any, *, lists_may_nest: bool = True) -> bool:
    """Return whether most of a parsed document's values are in rows.

    `lists_may_nest` says whether a row that is a list can itself hold lists and mappings. It is False for settings
    files, which describe a model's layers in that form.
    """
    values_in_rows = 0
    other_values = 0
    seen = set()  # YAML can name the same list many times.
    # Each value comes with whether it is part of a row, and whether the document has nothing beside it.
    pending = [(document, False, True)]
    while pending:
        value, is_in_row, is_alone = pending.pop()
        if _is_column(value):
            values_in_rows += len(value)
        elif _is_table_in_string(value):
            values_in_rows += value.count("\n")
        elif not _is_container(value):
            if is_in_row:
                values_in_rows += 1
            else:
                other_values += 1
        elif id(value) not in seen:
            seen.add(id(value))
            entries = _entries(value)
            is_table = _is_table(value, is_alone=is_alone, lists_may_nest=lists_may_nest)
            for entry in entries:
                is_row = is_in_row or (is_table and _is_container(entry))
                pending.append((entry, is_row, is_alone and len(entries) == 1))
    return values_in_rows > other_values


def _is_table(container: Any, *, is_alone: bool, lists_may_nest: bool) -> bool:
    """Whether the entries of a list or mapping are rows. `is_alone` says that the document has nothing else."""
    entries = _entries(container)
    is_flat = not any(_is_container(cell) for entry in entries for cell in _entries(entry))
    is_whole_file = is_alone and is_flat and not isinstance(container, dict)
    may_nest = lists_may_nest or not any(isinstance(entry, list) for entry in entries)
    return (is_flat or may_nest) and _are_rows(entries, is_whole_file=is_whole_file)


def _is_table_in_string(value: Any) -> bool:
    return isinstance(value, str) and value.count("\n") >= MIN_RECORDS and _text_is_table(value)


def _is_column(value: Any) -> bool:
    """Return whether a value is a list with enough numbers to count as a column of a table."""
    return isinstance(value, list) and sum(type(item) in (int, float) for item in value) >= _MIN_IN_COLUMN


def _are_rows(entries: list[Any], *, is_whole_file: bool) -> bool:
    """Return whether the entries look like the rows of a table: most of them have two fields in common.

    Entries that are columns also count. They all have the same fields, which are the rows' numbers.
    """
    fields_of_entries = [_fields(entry) for entry in entries if _is_container(entry)]
    occurrences = Counter(name for fields in fields_of_entries for name in fields)

    fewest_rows = min(MIN_RECORDS, len(entries)) if is_whole_file else MIN_RECORDS
    majority = len(fields_of_entries) // 2 + 1
    common_fields = [name for name, count in occurrences.items() if count >= max(fewest_rows, majority)]
    if len(common_fields) >= 2:
        return True

    are_columns = len(fields_of_entries) >= 2 and all(fields == fields_of_entries[0] for fields in fields_of_entries)
    numbered_fields = sum(str(name).isdecimal() for name in occurrences)
    return are_columns and numbered_fields >= MIN_RECORDS


def _fields(entry: Any) -> set[Any]:
    """Return the names of an entry's fields: the keys of a mapping, or the positions of a list."""
    if isinstance(entry, dict) and "_target_" in entry:
        return set()  # In Hydra and MONAI, the other keys are the arguments of a class, such as a transform.
    if isinstance(entry, dict) and len(entry) == 1 and isinstance(inner := _entries(entry)[0], dict):
        return {(*entry, name) for name in inner}  # FHIR wraps each record in a mapping with one key.
    return set(entry) if isinstance(entry, dict) else set(range(len(entry)))


def _entries(value: Any) -> list[Any]:
    """Return the values of a mapping or the items of a list. Anything else has no entries."""
    if isinstance(value, dict):
        return list(value.values())
    return list(value) if _is_container(value) else []


def _is_container(value: Any) -> bool:
    return isinstance(value, dict | list | tuple)


def _fields_recur(text: str) -> bool:
    """Return whether a text mostly consists of named values whose names recur, as the fields of records do."""
    if "{{" in text or "{%" in text:  # A template has placeholders instead of values.
        return False
    pattern = _XML_FIELD if text.lstrip().startswith("<") else _FIELD
    occurrences = Counter(pattern.findall(text))
    field_count = occurrences.total()
    line_count = sum(bool(line.strip()) for line in text.splitlines())

    recurring_counts = [count for count in occurrences.values() if count >= MIN_RECORDS]
    most_fields_recur = 2 * sum(recurring_counts) > field_count
    is_mostly_fields = _MAX_LINES_OF_FIELD * field_count >= line_count
    return len(recurring_counts) >= 2 and most_fields_recur and is_mostly_fields


def _text_is_table(text: str, *, is_query: bool = False) -> bool:
    """Return whether most lines have the same number of cells, for one of the usual separators.

    With `is_query`, the text is SQL, and only rows of values in brackets count.
    """
    lines = [line for line in text.splitlines() if line.strip() and not _COMMENT.match(line)]
    if is_query:
        return _are_mostly_equal([_width_in_query(line) for line in lines])

    lines = [_without_setting(line) for line in lines]
    for separator in ",;\t|":
        with suppress(csv.Error):
            rows = csv.reader(io.StringIO("\n".join(lines)), delimiter=separator)
            if _are_mostly_equal([_width(row) for row in rows]):
                return True
    return len(lines) >= MIN_RECORDS and _are_mostly_equal([_width_by_spaces(line) for line in lines])


def _width_in_query(line: str) -> int:
    """Count the commas in a row of VALUES. A query also lists one column on each line, but not in brackets."""
    if not line.lstrip().startswith("("):
        return 0
    return line.rstrip(",; ").count(",")


def _without_setting(line: str) -> str:
    """Replace a line that sets a value with one word, so that it does not count as a row."""
    return "setting" if _SETTING.match(line) else line


def _width(cells: list[str]) -> int:
    """Return the number of cells in a row, or 0 if fewer than two of them are filled."""
    filled = sum(bool(cell.strip()) for cell in cells)
    return len(cells) if filled >= 2 else 0


def _width_by_spaces(line: str) -> int:
    """Count the cells of a line that spaces divide; 0 if it is no row.

    Sentences also have spaces, so a row needs a number. All aligned rows get the width 1, as cells may have spaces.
    """
    words = line.split()
    if not any(map(_NUMBER.fullmatch, words)):
        return 0
    return 1 if "  " in line.strip() else len(words)


def _are_mostly_equal(widths: list[int]) -> bool:
    """Whether most lines are rows of one width. `widths` has the number of cells in each line, or 0 if it is no row."""
    equal_rows = max(Counter(filter(None, widths)).values(), default=0)
    if equal_rows > 1 and equal_rows == len(widths):
        return True
    return equal_rows >= MIN_RECORDS and 2 * equal_rows > len(widths)


def _code_has_table(source: str) -> bool:
    """Return whether Python source has a long string, list or tuple that looks like a table."""
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(source)
    except _PARSE_ERRORS:
        return False
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            if len(node.value.splitlines()) >= _MIN_IN_CODE and _text_is_table(node.value):
                return True
        elif isinstance(node, ast.List | ast.Tuple) and len(node.elts) >= _MIN_IN_CODE:
            with suppress(*_PARSE_ERRORS):
                if _document_is_table(ast.literal_eval(node)):
                    return True
    return False
