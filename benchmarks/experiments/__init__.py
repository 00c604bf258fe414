"""Experiments on how well and how fast federations train: real runs of `metisfl run`, with tables and plots."""
