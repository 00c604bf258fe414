"""Finds a policy's columns among the headings of a site's table. `allowed_columns` starts it.

Standard input: JSON with the arguments of `locate`. Standard output: its result as JSON.
"""

import json
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence

from metisfl.spec.table import comparable
from metisfl_reader.cells import ReaderArguments
from metisfl_reader.errors import TableError
from metisfl_reader.files import open_sheet
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import logged
from metisfl_site.offers.table_jobs.site_copy import headings_of, ignore


def locate(parameters: Mapping[str, str], columns: Sequence[str]) -> list[list[str]]:
    """Return, for each column of the table, the names among `columns` that refer to it.

    Raises TableError and OSError.
    """
    options = FileOptions().overridden_by(parameters)
    headings = headings_of(columns, options)
    sheet = open_sheet(parameters["data"], ReaderArguments(headings, options, ignore, ignore, logged(ignore)))
    names = defaultdict(list)
    for name, heading in zip(columns, headings, strict=True):
        names[comparable(heading)].append(name)
    return [names[comparable(heading)] for heading in sheet.headings]


def main() -> None:
    try:
        json.dump(locate(**json.load(sys.stdin)), sys.stdout)
    except (TableError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
