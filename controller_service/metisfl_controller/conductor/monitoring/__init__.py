"""Observes a federation, and reports on it in warnings and gauges."""
