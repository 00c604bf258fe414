"""Reads a table from a file or a DataFrame, as `spec.table` declares it (docs/tables/columns.md), and drafts that
declaration.

`reading` is the way in. `files` chooses the reader for the file's format, and `headings` finds the column headings.
`numbers`, `dates` and `categories` convert the cells, and `other_rows` finds rows that hold no example, such as totals.
Except for `errors` and `options`, the modules need the pip extra `tables`.
"""
