"""Exact arithmetic on whole numbers."""


def ceil_div(dividend: int, divisor: int) -> int:
    """Divide and round up. Unlike `math.ceil(dividend / divisor)`, this is exact for integers of any size."""
    return -(-dividend // divisor)
