"""Follows the differential privacy that a federation spends, and plans its shared noise."""
