"""The two parsers that read what anybody on the internet sends."""

import random
from pathlib import PurePosixPath

import pytest

from metisfl_coordinator.hello import MAX_BYTES, Hello, HelloError
from metisfl_coordinator.inbox_server import requested_file
from tests.unit.coordinator.hellos import hello_for, in_records, name_read_by_openssl

NAME = "relapse.fl.example.org"


def read(data, size):
    hello = Hello()
    for start in range(0, len(data), size):
        if (name := hello.add(data[start : start + size])) is not None:
            assert hello.received == data[: start + size]
            return name
    return None


def mutated(data, numbers, alphabet):
    data = bytearray(data)
    for _ in range(numbers.randint(1, 3)):
        place = numbers.randrange(len(data))
        removed, added = numbers.choice([(1, 1), (1, 1), (1, 1), (2, 2), (1, 0), (0, 1), (0, 3)])
        data[place : place + removed] = bytes(numbers.choices(alphabet, k=added))
    return bytes(data)


@pytest.mark.parametrize(("sent", "expected"), [(NAME, NAME), (NAME.upper(), NAME), (None, "")])
def test_the_name_is_found_however_the_hello_is_split(sent, expected):
    for record_bytes in (30, 100, 16_000):
        data = in_records(hello_for(sent), record_bytes)
        assert name_read_by_openssl(data) == expected
        assert [read(data, size) for size in (1, 7, 4096)] == [expected] * 3
        assert read(data[:-1], 4096) is None


@pytest.mark.parametrize(
    "start",
    [b"G", b"\x16\x00", b"\x16\x03\x01\xff\xff", b"\x16\x03\x01\x00\x04\x01\xff\xff\xff", b"\x16\x03\x01\x00\x00" * 65],
    ids=["text", "version", "huge record", "huge message", "empty records"],
)
def test_what_cannot_become_a_hello_is_refused_at_once(start):
    with pytest.raises(HelloError):
        Hello().add(start)


@pytest.mark.extended
def test_a_damaged_hello_is_refused_or_has_the_name_that_openssl_reads():
    numbers = random.Random(1)
    hellos = [hello_for(NAME), in_records(hello_for(NAME), 60), hello_for(None)]
    outcomes = {"refused": 0, "compared": 0}
    for _ in range(2000):
        data = mutated(numbers.choice(hellos), numbers, [*range(256), *range(8)] * 2)
        try:
            name = read(data, numbers.choice([33, MAX_BYTES]))
        except HelloError:
            outcomes["refused"] += 1
            continue
        if name is not None and (expected := name_read_by_openssl(data)) is not None:
            assert name == expected
            outcomes["compared"] += 1
    assert min(outcomes.values()) > 200


def test_no_request_names_a_file_outside_of_a_sites_part_of_the_inbox():
    request = b"GET /site-a/one.0123abcd.offer HTTP/1.1\r\nHost: a\r\n\r\n"
    assert requested_file(request) == ("site-a", "one.0123abcd.offer")
    for path in (b"/../coordinator", b"/site-a/..", b"/site-a/../../coordinator", b"//etc", b"/site-a/.unfinished"):
        assert requested_file(b"GET %s HTTP/1.1\r\n\r\n" % path) is None
    numbers = random.Random(1)
    found = {requested_file(mutated(request, numbers, b"./\\%\0\r\n a\xff")) for _ in range(5000)} - {None}
    assert len(found) > 50
    for parts in found:
        assert PurePosixPath(*parts).parts == parts
        assert not any(part.startswith(".") for part in parts)
