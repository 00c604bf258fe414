"""Reads a site's table as `spec.table` declares it (docs/tables.md).

`files` and `delimited` find the cells below the headings, `numbers` and `categories` convert them, and `table` makes a
model's inputs of them. These need the extra `tables`, so `access` imports them on first use.
"""
