"""Gradient-boosted trees from sums of histograms. Each sum grows one level of one tree."""
