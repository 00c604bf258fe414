"""The number of uploads that arrive at once, on simulated links and time."""

import pytest

from metisfl.wire.limits import CHUNK_BYTES
from metisfl_controller.transfers.admission import Admission, Admit, MoveToFile

MODEL = 40 * CHUNK_BYTES
STEP = 0.02
MBIT = 1e6 / 8


def receive(links, shared=float("inf"), spare=1000, streams=1000, round_trip=0.05):
    """Receive one upload over each link (bytes per second), all behind a bottleneck of `shared` bytes per second.
    Returns the seconds that this takes, and the largest number of uploads that arrived at once."""
    sent = dict.fromkeys(range(len(links)), 0.0)
    admission = Admission(4, MODEL, lambda site: int(sent[site]) // CHUNK_BYTES * CHUNK_BYTES, spare, streams)
    for site in sent:
        admission.request(site, 0.0)
    now, most, starts = 0.0, 0, {}
    while admission.waiting or starts:
        for decision in admission.decide(now) + admission.widen(now) + admission.widen_in_files(now, 1000):
            match decision:
                case Admit(site):
                    starts[site] = now + round_trip
                case MoveToFile(site):
                    admission.moved(site)
        most = max(most, len(starts))
        sending = [site for site, start in starts.items() if start <= now]
        share = min(1.0, shared / max(1.0, sum(links[site] for site in sending)))
        for site in sending:
            sent[site] = min(MODEL, sent[site] + links[site] * share * STEP)
            if sent[site] == MODEL:
                del starts[site]
                admission.leave(site)
        now += STEP
    return now, most


@pytest.mark.parametrize("shared", [500 * MBIT, 1_000 * MBIT, 10_000 * MBIT])
def test_uploads_behind_one_bottleneck_fill_it_without_occupying_more_memory(shared):
    seconds, most = receive([10_000 * MBIT] * 200, shared, round_trip=0.001)
    assert most <= 20
    assert seconds < 1.1 * 200 * MODEL / shared


@pytest.mark.extended
@pytest.mark.parametrize("spare", [0, 1000], ids=["in files", "in memory"])
@pytest.mark.parametrize("rate", [2 * MBIT, 10 * MBIT, 20 * MBIT])
def test_sites_with_their_own_slow_links_upload_in_parallel(rate, spare):
    seconds, most = receive([rate] * 100, spare=spare)
    assert most == 100
    assert seconds < 1.3 * MODEL / rate


def test_fast_sites_at_the_front_of_the_queue_do_not_make_slow_ones_take_turns():
    seconds, most = receive([1_000 * MBIT] * 30 + [20 * MBIT] * 100, shared=5_000 * MBIT)
    assert most >= 100
    assert seconds < 2 * MODEL / (20 * MBIT)


@pytest.mark.parametrize("rate", [2 * MBIT, 20 * MBIT])
def test_no_more_uploads_arrive_than_there_is_memory_for_their_buffers(rate):
    _, most = receive([rate] * 60, spare=6, streams=16)
    assert most == 4 + 6 + 16
