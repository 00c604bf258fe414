"""Hashes the words of a text into buckets, so that sites need no shared vocabulary. Pure.

A text has three kinds of *terms*, each with its own range of buckets: words, pairs of neighbouring words, and pieces of
four characters of a word. Hashing hides no word that somebody can guess. Every trained model depends on the buckets
and weights that this module gives to a text, so they must never change.
"""

from __future__ import annotations

import re
import unicodedata
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import compress
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray
from xxhash import xxh3_64_digest

Hashes: TypeAlias = NDArray[np.uint64]

_KIND_WEIGHTS = np.array([1.0, 0.7, 0.5])
"""The weights of words, pairs and pieces. A word has several pieces, which would otherwise outweigh it."""

_PIECE_LENGTH = 4
_PAIR_FACTOR = np.uint64(0x9E3779B97F4A7C15)

# Chinese and Japanese have no spaces, and each of their characters counts as a word.
_CHARACTERS = "\u3040-\u30ff\u3400-\u9fff\uf900-\ufaff\U00020000-\U0003ffff"
# Thai, Lao, Burmese and Khmer have none either. A letter means little there, so any three in a row count as a word.
_UNSPACED = re.compile("[\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff]+")
# Python's \w lacks the combining marks, with which Hindi and many other languages write vowels.
_MARKS = "".join(mark for mark in map(chr, range(0x300, 0x2000)) if unicodedata.category(mark).startswith("M"))
_WORD = re.compile(rf"[^\W{_CHARACTERS}]+(?:[{_MARKS}]+[^\W{_CHARACTERS}]*)*|\S")


def words_of(text: str) -> list[str]:
    """Return the words of a text in lower case. Each punctuation mark or symbol counts as one."""
    if not text.isascii():
        text = _UNSPACED.sub(lambda run: f" {' '.join(_windows(run[0], 3))} ", unicodedata.normalize("NFKC", text))
    return _WORD.findall(text.casefold())


def count_words(text: str) -> float:
    """Estimate how many words a reader would count. Without spaces, a word has about two or four characters."""
    unspaced = len(re.findall(f"[{_CHARACTERS}]", text)) / 2 + sum(map(len, _UNSPACED.findall(text))) / 4
    return max(len(text.split()), unspaced)


def by_person(texts: Sequence[str], persons: Sequence[Any] | None) -> list[list[str]]:
    """Return the texts of each person, or without `persons` each text alone. Copies and empty texts are left out."""
    groups: defaultdict[Any, list[str]] = defaultdict(list)
    for text, person in dict(zip(texts, texts if persons is None else persons, strict=True)).items():
        if text:
            groups[person].append(text)
    return list(groups.values())


def common_terms(groups: Iterable[Sequence[str]], least: int) -> Hashes:
    """Return the sorted hashes of the words and pairs that occur in at least `least` groups of texts."""
    used = [np.empty(0, np.uint64)]
    for texts in groups:
        used.append(np.unique(np.concatenate([part for text in texts for part in _words_and_pairs(words_of(text))])))
    hashes = np.concatenate(used)
    hashes.sort()
    later = hashes[least - 1 :]
    return np.unique(later[later == hashes[: len(later)]])


@dataclass(frozen=True, eq=False)
class Hashing:
    """Hashes texts into `buckets` buckets for each kind of term."""

    buckets: int
    kept: Hashes | None = None
    """The result of `common_terms`, if other words and pairs are dropped. A dropped word has no pieces either.

    Dropping rare buckets instead would keep a rare word that shares its bucket with a common one.
    """

    def weighted(self, text: str, weights: NDArray[np.float64]) -> tuple[NDArray[np.int32], NDArray[np.float32]]:
        """Return the different buckets of a text, and their values, whose squares add up to 1.

        `weights` has a factor for each bucket. A term that is repeated counts less each time.
        """
        buckets, counts = np.unique(self._buckets_of(text), return_counts=True)
        values = (1 + np.log(counts)) * weights[buckets] * _KIND_WEIGHTS[buckets // self.buckets]
        return buckets, (values / np.linalg.norm(values)).astype(np.float32)

    def counts(self, groups: Iterable[Sequence[str]]) -> NDArray[np.int64]:
        """Return for each bucket how many groups of texts use it."""
        counts = np.zeros(len(_KIND_WEIGHTS) * self.buckets, np.int64)
        for texts in groups:
            counts[np.concatenate(list(map(self._buckets_of, texts)))] += 1  # A repeated index is counted once.
        return counts

    def _buckets_of(self, text: str) -> NDArray[np.int32]:
        words = words_of(text)
        singles, pairs = _words_and_pairs(words)
        if self.kept is not None:
            is_kept = _are_in(singles, self.kept)
            words, singles, pairs = list(compress(words, is_kept)), singles[is_kept], pairs[_are_in(pairs, self.kept)]
        kinds = (singles, pairs, _as_hashes(map(_piece_digests, words)))
        # The high bits of a pair's hash depend on all bits of its first word.
        ranges = [(hashes >> np.uint64(32)) % self.buckets + kind * self.buckets for kind, hashes in enumerate(kinds)]
        return np.concatenate(ranges).astype(np.int32)


def _words_and_pairs(words: Iterable[str]) -> tuple[Hashes, Hashes]:
    singles = _as_hashes(map(xxh3_64_digest, map(str.encode, words)))
    return singles, singles[:-1] * _PAIR_FACTOR + singles[1:]


@lru_cache(maxsize=65_536)
def _piece_digests(word: str) -> bytes:
    pieces = _windows(f"<{word}>", _PIECE_LENGTH) if len(word) > 1 else []
    return b"".join(xxh3_64_digest(piece.encode()) for piece in pieces)


def _windows(text: str, length: int) -> list[str]:
    return [text[start : start + length] for start in range(max(1, len(text) - length + 1))]


def _as_hashes(digests: Iterable[bytes]) -> Hashes:
    return np.frombuffer(b"".join(digests), ">u8").astype(np.uint64)


def _are_in(hashes: Hashes, ascending: Hashes) -> NDArray[np.bool_]:
    return np.asarray(ascending.searchsorted(hashes, "left") < ascending.searchsorted(hashes, "right"))
