"""Turns the counts of hashed words into weights (inverse document frequencies) that every model's file may hold. Pure.

The counts show whether a word that somebody can guess occurs in one text. So a bucket keeps only its *rarity*: how
often the number of all texts can be halved before it falls below the bucket's count. All counts up to `table.minCount`,
including 0, have the same rarity.
"""

import base64
import zlib
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.sums import Summands


def rarities_of(total: Summands, min_count: int) -> str:
    """Return the rarity of each bucket as compressed text, from the total of the question `BucketCounts`."""
    (texts,) = total.wide
    rarities = np.log2(np.maximum(texts / np.maximum(total.counts, min_count), 1)).astype(np.uint8)
    return base64.b64encode(zlib.compress(rarities.tobytes())).decode()


@lru_cache(maxsize=2)  # A service needs them again for each text that it predicts.
def bucket_weights(rarities: str | None, buckets: int) -> NDArray[np.float64]:
    """Return the weight of each bucket, which is 1 without `rarities`. Raises ValueError if they do not fit."""
    if rarities is None:
        return np.ones(buckets)
    try:
        levels = np.frombuffer(zlib.decompressobj().decompress(base64.b64decode(rarities), buckets + 1), np.uint8)
    except zlib.error as error:
        raise ValueError(f"the weights of the hashed words are damaged: {error}") from None
    if len(levels) != buckets:
        raise ValueError("the weights of the hashed words are for another value of table.text.buckets")
    return np.asarray(1 + levels * np.log(2), np.float64)
