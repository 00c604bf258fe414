"""Shared noise, compared with DP-SGD on the pooled rows."""
