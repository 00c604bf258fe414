"""Writes a site's policy, and reads its ledger."""

from metisfl.sites.ledger import FILE, read_ledger
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.settings import SiteSettings
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.record import SiteRecord


def policy(folder, own=None, **spec):
    site, record = SiteSettings(PolicySpec.model_validate(spec), own or {}), SiteRecord(Record(folder / "records"))
    return Gate(site, ledger=Ledger(folder, required=True), record=record, state_dir=folder)


def entries(folder, kind):
    return [entry for entry in read_ledger(folder / FILE) if entry["kind"] == kind]
