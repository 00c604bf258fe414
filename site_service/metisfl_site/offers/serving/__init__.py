"""The service of `metisfl site serve`, which runs the approved studies and tells the steward of their problems."""
