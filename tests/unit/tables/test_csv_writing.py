"""Columns are written as the `csv` module writes their rows."""

import numpy as np

from metisfl.tables.csv_writing import csv_lines, csv_lines_of_columns


def test_columns_give_the_same_lines_as_rows():
    texts = ["", 'a "b"', "a,b;c", "two\r\nlines", "=1+1", "-1.5", "-a", "é", "é"]
    numbers = np.array([0, 1, -0.1, 1 / 3, 1e-4, 1e-5, 1e-30, 1e7, 1e20])
    columns = [list(range(len(texts))), texts, ["", "7", "a1"] * 3, numbers, numbers.astype(np.float32)]
    assert csv_lines_of_columns(columns) == csv_lines(zip(*columns, strict=True))
