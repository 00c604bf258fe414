"""What people read of a run: the web page, the report, CSV files, and results that are rounded for publication."""
