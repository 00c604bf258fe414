"""Tells numbers that are codes, such as postcodes and diagnoses, from amounts. Only drafts use this."""

import re

import numpy as np
import pyarrow.compute as pc
from numpy.typing import NDArray

from metisfl.spec.table import comparable
from metisfl_reader.cells import Cells

_CODE = re.compile(r"(.* )?(zip|plz|postleitzahl|fips|drg|naics|isco|icd ?(9|10|11)?|(zip|post|postal)?(?<!of )code)")
_MAYBE_CODE = re.compile(
    r"(.* )?(occ|occupation|diag|diagnosis|dx|icd|cpt|procedure|industry|region|county|district|commune|ward|dept|"
    r"department|school|store|branch|type|category|cd)( ?[0-9]+)?"
)
_LEAST_REPEATS = 5
_LAST_YEAR = 2100


def has_leading_zeros(cells: Cells) -> bool:
    return bool(pc.any(pc.match_substring_regex(cells.texts, r"^\s*0\d")).as_py())


def names_codes(name: str) -> bool:
    """Return whether a heading clearly names codes, as zip, ICD9 and DiagnosisCode do."""
    return _CODE.fullmatch(words_of_heading(name)) is not None


def may_be_codes(name: str, distinct: NDArray[np.float64], rows: int) -> bool:
    """Return whether a column of whole numbers may have codes. `distinct` are its values, in ascending order.

    Its heading may suggest that. So do values that repeat, have the same four or more digits, and are neither round
    amounts nor years.
    """
    if len(distinct) <= 2 or distinct[0] < 0:
        return False
    if _MAYBE_CODE.fullmatch(words_of_heading(name)):
        return True
    has_one_length = len(f"{distinct[0]:.0f}") == len(f"{distinct[-1]:.0f}") >= 4
    are_round = np.mean(distinct % 5 == 0) > 0.5
    return bool(
        has_one_length and distinct[-1] > _LAST_YEAR and not are_round and rows >= _LEAST_REPEATS * len(distinct)
    )


def words_of_heading(name: str) -> str:
    """Return a heading in lower case, with spaces between its words, as 'zip code' for ZipCode."""
    return comparable(re.sub(r"(?<=[a-z])(?=[A-Z])|[.-]", " ", name))
