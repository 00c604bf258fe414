"""Adds up the answers of sites to a query."""

from metisfl.wire.sums import Summands


def total_of(answers):
    return Summands(tuple(map(sum, zip(*(each.wide for each in answers), strict=True))), sum(e.counts for e in answers))
