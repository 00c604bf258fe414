"""Finds what `rowSets` would refuse, and what a learner would warn of, with its own code. `row_sets` starts it.

Standard input: JSON with the arguments of `findings`. Standard output: its result as JSON.
"""

import json
import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from metisfl.faults import Warn
from metisfl.logs import logger
from metisfl.sites.policy import PolicyFile, PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.row_sets import UsedRows
from metisfl.sites.settings import SiteSettings
from metisfl.variables import LearnerVariable
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.similar_rows import Findings, SimilarRows
from metisfl_learner.privacy.site_rules import resolve
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tables.splitting import Share
from metisfl_learner.terms import Terms
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import logged
from metisfl_site.offers.conflicts import learner_terms

_log = logger(__name__)


def findings(
    policy: str, parameters: Mapping[str, str], records: str
) -> tuple[str, Sequence[str], Sequence[str], list[str]]:
    """Return the fields of the study's `Findings`, followed by the table's warnings.

    `policy` is a `PolicyFile` with the study's terms, as JSON. `records` is the folder with the site's records.
    """
    file = PolicyFile.model_validate_json(policy)
    assert file.approved is not None
    terms = learner_terms(file.approved)
    record = Record(Path(records), file.spec.dataset)
    warnings: list[str] = []
    used = _used_rows(terms, file.spec, parameters, logged(warnings.append))
    rules = resolve(SiteSettings(file.spec, parameters, is_external=True))
    file_record = record if terms.analyses or file.approved.has_statistics else None
    similar = SimilarRows(terms, rules, record, Ledger(), _log, file_record).preview(used) if used else Findings()
    return *similar, list(dict.fromkeys(warnings))


def _used_rows(terms: Terms, policy: PolicySpec, parameters: Mapping[str, str], warn: Warn) -> UsedRows | None:
    """Read the table as the study's learner would, and return the sets of rows that `rowSets` would compare."""
    tables = TableAccess(
        terms.table,
        alone=True,
        analyses=terms.analyses,
        masked=terms.secure_aggregation is not None,
        leaves_out_subgroups=policy.allows_regression_details(masked=False),
        clips=terms.private_statistics or terms.private_metrics,
        split_key=os.environ.get(LearnerVariable.SPLIT_KEY, ""),
    )
    data = parameters["data"]
    options = FileOptions().overridden_by(parameters)
    if terms.analyses:
        return tables.analysed_rows(data, options, _log, warn).used_rows()
    try:
        tables.read(data, Share.of(0, None), options, None, _log, warn)
    except TableError:
        raise
    except ValueError:
        pass  # The site's own statistics do not suffice to prepare the rows, but those of the federation may.
    has_rows_to_compare = tables.used_rows or terms.collects_statistics
    return tables.first_rows if has_rows_to_compare and not terms.private_metrics else None


if __name__ == "__main__":
    json.dump(findings(**json.load(sys.stdin)), sys.stdout)
