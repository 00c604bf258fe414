"""Offers of studies, and sites that take part in many of them (docs/operations/offers.md).

The subpackages are `format` (what travels), `serving` (the service), `text` (what a steward reads), `table_jobs` (child
processes that read a table) and `daemon` (what the coordinator's service uses too).
"""


class OfferError(Exception):
    """An offer, or a file or folder around it, cannot be used. The message is one line."""
