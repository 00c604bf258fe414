"""Shamir's secret sharing (CACM 1979): any `threshold` shares give the secret, fewer say nothing about it.

The secret is the constant term of a random polynomial of degree threshold − 1 over the integers modulo PRIME. The share
of holder x, from 0, is its value at x + 1.
"""

import secrets
from collections.abc import Collection, Mapping
from functools import lru_cache

PRIME = 2**521 - 1
"""A Mersenne prime that is larger than any secret."""

SECRET_BYTES = 32
SHARE_BYTES = 66


def split(secret: bytes, threshold: int, holders: Collection[int]) -> dict[int, int]:
    """Split a secret of SECRET_BYTES bytes, and return the share of each holder. Any `threshold` shares restore it."""
    if len(secret) != SECRET_BYTES or not 1 <= threshold <= len(holders):
        raise ValueError(f"cannot share {len(secret)} bytes among {len(holders)} so that {threshold} are enough")
    coefficients = [secrets.randbelow(PRIME) for _ in range(threshold - 1)] + [int.from_bytes(secret)]
    return {holder: _value_at(holder + 1, coefficients) for holder in holders}


def combine(shares: Mapping[int, int]) -> bytes | None:
    """Restore a secret from exactly as many shares as the threshold, or return None if they are not shares of one
    secret.

    With a wrong share among them the result is nearly always None, but may also be a wrong secret.
    """
    coefficients = _coefficients_at_zero(tuple(shares))
    secret = sum(factor * share for factor, share in zip(coefficients, shares.values(), strict=True)) % PRIME
    if secret.bit_length() > 8 * SECRET_BYTES:
        return None
    return secret.to_bytes(SECRET_BYTES)


def _value_at(x: int, coefficients: list[int]) -> int:
    """Evaluate a polynomial with Horner's rule. The coefficient of the highest power comes first."""
    value = 0
    for coefficient in coefficients:
        value = (value * x + coefficient) % PRIME
    return value


@lru_cache(maxsize=256)
def _coefficients_at_zero(holders: tuple[int, ...]) -> tuple[int, ...]:
    """Return the Lagrange coefficient of each holder's point x: Π m / (m − x) over the other points m.

    The result is cached, because the same holders often open many secrets.
    """
    points = [holder + 1 for holder in holders]
    coefficients = []
    for x in points:
        numerator = denominator = 1
        for other in points:
            if other != x:
                numerator = numerator * other % PRIME
                denominator = denominator * (other - x) % PRIME
        coefficients.append(numerator * pow(denominator, -1, PRIME) % PRIME)
    return tuple(coefficients)
