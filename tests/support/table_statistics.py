"""Computes the statistics of tables as sites and the controller do."""

from typing import Any

import numpy as np

from metisfl.api.statistics import StatisticsDocument
from metisfl.spec.table import TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.quantiles import QuantileSearch
from metisfl.tables.questions import Histograms, Moments, read_question
from metisfl.tables.statistics import cells_of, statistics_of
from metisfl.wire.sums import Shape, Summands, signed_words

NUMBER = TableSpec.model_validate({"columns": [{"name": "n"}]})


def total_of(parts: list[Summands], shape: Shape) -> Summands:
    words = np.sum([part.words() for part in parts], axis=0, dtype=np.uint32)
    return Summands.of(signed_words(words.tobytes(), shape), shape, len(parts))


def statistics(table: TableSpec, *sites: Any) -> StatisticsDocument:
    def total(question: Any) -> Summands:
        parts = [question.answer(Counted(table, {"n": np.asarray(site)}, np.arange(len(site)))) for site in sites]
        return total_of(parts, question.shape(table))

    totals = Moments().totals(table, total(Moments()))
    histograms = Histograms.after(totals)
    cells = histograms.totals(total(histograms))
    search = QuantileSearch.after(histograms, cells, table.min_count)
    while (ranges := search.question) is not None:
        search.add(ranges, total(read_question(ranges.to_json())))
    narrower = search.narrower(histograms)
    return statistics_of(table, totals, histograms, cells, search.shared, None, cells_of(narrower, total(narrower)))
