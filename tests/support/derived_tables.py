"""Sites whose tables have derived columns."""

from unittest.mock import Mock

from metisfl.federation.terms import table_of
from metisfl.spec import parse_federation
from metisfl.spec.studies import analyses_json
from metisfl.wire.sums import Summands
from metisfl_learner.tables.access import TableAccess
from metisfl_reader.options import FileOptions


def federation(columns=("age", "weight"), table=None, **fields):
    declared = {"columns": [{"name": each} if isinstance(each, str) else each for each in columns], **(table or {})}
    spec = {"table": declared, "learner": {"dataset": "patients"}, "learnerGroups": [{"name": "sites"}], **fields}
    spec["learner"] |= {} if fields.get("analyses") else {"entrypoint": "own:Learner"}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}, "spec": spec}
    return parse_federation(document)


def site_of(spec, source, parameters=None, *, masked=False):
    tables = TableAccess(table_of(spec), analyses=analyses_json(spec.analyses), masked=masked)
    return tables.analysed_rows(str(source), FileOptions().overridden_by(parameters or {}), Mock(), Mock())


def total(sites, question):
    answers = [site.answer(question.to_json()) for site in sites]
    wide = tuple(map(sum, zip(*(each.wide for each in answers), strict=True)))
    return Summands(wide, sum(each.counts for each in answers))
