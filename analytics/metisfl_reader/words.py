"""Hashes the words of a text into buckets, so that sites need no shared vocabulary. Pure.

A text has three kinds of *terms*, each with its own range of buckets: words, pairs of neighbouring words, and pieces of
four characters of a word. Hashing hides no word that somebody can guess. Every trained model depends on the buckets
and weights that this module gives to a text, so they must never change.
"""

import re
import unicodedata
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain, compress, islice, pairwise
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray
from xxhash import xxh3_64_digest

type Hashes = NDArray[np.uint64]
type WeightedBuckets = tuple[NDArray[np.int32], NDArray[np.float32]]

_KIND_WEIGHTS = np.array([1.0, 0.7, 0.5])
"""The weights of words, pairs and pieces. A word has several pieces, which would otherwise outweigh it."""

_PIECE_LENGTH = 4
_DIGEST_BYTES = 8
_BLOCK_GROUPS = 128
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
    for block in _blocks(groups):
        _, singles, pairs = _words_and_pairs(block)
        used += [
            np.unique(np.concatenate(hashes))
            for hashes in zip(singles.by_group(len(block)), pairs.by_group(len(block)), strict=True)
        ]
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

    def weighted(self, texts: Iterable[str], weights: NDArray[np.float64]) -> Iterator[WeightedBuckets]:
        """Yield the different buckets of each text, and their values, whose squares add up to 1.

        `weights` has a factor for each bucket. A term that is repeated counts less each time.
        """
        for block in _blocks([text] for text in texts):
            groups, buckets, counts = self._buckets_of(block)
            values = (1 + np.log(counts)) * weights[buckets] * _KIND_WEIGHTS[buckets // self.buckets]
            for start, end in pairwise(groups.searchsorted(np.arange(len(block) + 1))):
                own = values[start:end]
                yield buckets[start:end], (own / np.linalg.norm(own)).astype(np.float32)

    def counts(self, groups: Iterable[Sequence[str]]) -> NDArray[np.int64]:
        """Return for each bucket how many groups of texts use it."""
        counts = np.zeros(len(_KIND_WEIGHTS) * self.buckets, np.int64)
        for block in _blocks(groups):
            _, buckets, _ = self._buckets_of(block)
            counts += np.bincount(buckets, minlength=len(counts))
        return counts

    def _buckets_of(
        self, block: Sequence[Sequence[str]]
    ) -> tuple[NDArray[np.intp], NDArray[np.int32], NDArray[np.intp]]:
        """Return the group, the bucket and the number of terms of each bucket that a group uses, in that order."""
        words, singles, pairs = _words_and_pairs(block)
        if self.kept is not None:
            is_kept = _are_in(singles.hashes, self.kept)
            words = list(compress(words, is_kept.tolist()))
            singles = singles.where(is_kept)
            pairs = pairs.where(_are_in(pairs.hashes, self.kept))
        digests = list(map(_piece_digests, words))
        piece_counts = np.fromiter(map(len, digests), np.intp) // _DIGEST_BYTES
        pieces = _Terms(_as_hashes(digests), singles.groups.repeat(piece_counts))

        all_buckets = len(_KIND_WEIGHTS) * self.buckets
        keys = []
        for kind, terms in enumerate((singles, pairs, pieces)):
            # The high bits of a pair's hash depend on all bits of its first word.
            in_range = (terms.hashes >> np.uint64(32)).astype(np.int64) % self.buckets
            keys.append(terms.groups * all_buckets + kind * self.buckets + in_range)
        used, counts = np.unique(np.concatenate(keys), return_counts=True)
        return used // all_buckets, (used % all_buckets).astype(np.int32), counts


class _Terms(NamedTuple):
    """The terms of one kind in a block, and the number of each one's group, in ascending order."""

    hashes: Hashes
    groups: NDArray[np.intp]

    def where(self, mask: NDArray[np.bool_]) -> _Terms:
        return _Terms(self.hashes[mask], self.groups[mask])

    def by_group(self, count: int) -> list[Hashes]:
        return [self.hashes[start:end] for start, end in pairwise(self.groups.searchsorted(np.arange(count + 1)))]


def _blocks(groups: Iterable[Sequence[str]]) -> Iterator[list[Sequence[str]]]:
    """Yield several groups at a time. For a single text, NumPy's calls take longer than their work."""
    remaining = iter(groups)
    while block := list(islice(remaining, _BLOCK_GROUPS)):
        yield block


def _words_and_pairs(block: Sequence[Sequence[str]]) -> tuple[list[str], _Terms, _Terms]:
    """Return the words of some groups of texts, the terms of these words, and those of the pairs within a text."""
    of_texts = [words_of(text) for texts in block for text in texts]
    words = list(chain.from_iterable(of_texts))
    text_of_word = np.arange(len(of_texts)).repeat(list(map(len, of_texts)))
    groups = np.arange(len(block)).repeat(list(map(len, block)))[text_of_word]
    singles = _as_hashes(map(xxh3_64_digest, map(str.encode, words)))
    pairs = _Terms(singles[:-1] * _PAIR_FACTOR + singles[1:], groups[1:])
    return words, _Terms(singles, groups), pairs.where(text_of_word[:-1] == text_of_word[1:])


@lru_cache(maxsize=65_536)
def _piece_digests(word: str) -> bytes:
    pieces = _windows(f"<{word}>", _PIECE_LENGTH) if len(word) > 1 else []
    return b"".join(xxh3_64_digest(piece.encode()) for piece in pieces)


def _windows(text: str, length: int) -> list[str]:
    return [text[start : start + length] for start in range(max(1, len(text) - length + 1))]


def _as_hashes(digests: Iterable[bytes]) -> Hashes:
    return np.frombuffer(b"".join(digests), ">u8").astype(np.uint64)


def _are_in(hashes: Hashes, ascending: Hashes) -> NDArray[np.bool_]:
    if not len(ascending):
        return np.zeros(len(hashes), np.bool_)
    return np.asarray(ascending.take(ascending.searchsorted(hashes), mode="clip") == hashes)
