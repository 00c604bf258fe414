"""What all schemes with a model key promise, with a real controller in this process."""

import asyncio
import base64
import sqlite3
from contextlib import asynccontextmanager, closing

import numpy as np
import pytest

from metisfl import formats, read_model
from metisfl.encryption.keys import ModelKey
from metisfl_learner.exits import FatalError
from tests.support.encrypted import (
    KEY,
    SCHEMES,
    SIZE,
    Site,
    decrypted,
    expected,
    following,
    get,
    site,
    sites,
    trained,
    until,
    version,
)
from tests.support.in_process import controller, federation

OTHER_KEY = ModelKey(bytes(32))
every_scheme = pytest.mark.parametrize("scheme", SCHEMES)


@asynccontextmanager
async def recorded(address, received):
    """A proxy that appends all that learners send on each connection to `received`."""

    async def pass_on(reader, writer, copy):
        with closing(writer):
            while data := await reader.read(1 << 16):
                copy.extend(data)
                writer.write(data)

    async def connect(reader, writer):
        host, port = address.split(":")
        answers, requests = await asyncio.open_connection(host, int(port))
        received.append(sent := bytearray())
        directions = pass_on(reader, requests, sent), pass_on(answers, writer, bytearray())
        await asyncio.gather(*directions, return_exceptions=True)

    # From Python 3.12 on, `async with` would wait until gRPC has closed its idle connections.
    with closing(await asyncio.start_server(connect, "127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


def traces(values):
    """Short runs of values, as they would appear in a message or a file."""
    return [values.astype(kind)[at : at + 4].tobytes() for kind in ("<f4", "<f8") for at in range(0, SIZE, 50)]


@pytest.mark.parametrize("scheme", [*SCHEMES, "none"])
async def test_the_controller_receives_and_stores_neither_the_key_nor_a_trained_value(tmp_path, caplog, scheme):
    """Without a scheme, the same search must find the values."""
    caplog.set_level("DEBUG")
    received, key, folder = [], KEY if scheme in SCHEMES else None, tmp_path / "controller"
    spec = SCHEMES.get(scheme, {}) | {"output": {"url": (folder / "delivered").as_uri(), "versions": "All"}}
    async with controller(folder, federation(3, 2, **spec)) as addresses:
        async with recorded(addresses["grpc"], received) as address:
            await asyncio.gather(*(site(address, ordinal, tmp_path, key=key) for ordinal in range(3)))
        served = [(await get(addresses, path)).content for path in ("archive", "models/latest", "federation", "rounds")]
    stored = [path.read_bytes() for path in folder.rglob("*") if path.is_file()]
    assert len(list((folder / "delivered").rglob("*.safetensors"))) >= 2

    versions = [np.zeros(SIZE, np.float32)]
    for number in (1, 2):
        path = folder / "state" / "models" / f"v{number:06d}.safetensors"
        versions.append((decrypted(path, tmp_path) if key else read_model(path))["w"])
    np.testing.assert_allclose(versions[2], expected([[0, 1, 2]] * 2), rtol=0, atol=1e-6)
    updates = [trained(versions[number - 1], each, number) for each in range(3) for number in (1, 2)]

    def contain(places, needles):
        return any(needle in place for place in places for needle in needles)

    assert [contain(received, traces(update)) for update in updates] == [key is None] * 6
    assert [contain(places, traces(versions[2])) for places in (stored, served)] == [key is None] * 2
    everything = [*received, *stored, *served, caplog.text.encode()]
    if key is not None:
        assert not contain(everything, [trace for values in (*updates, *versions[1:]) for trace in traces(values)])
    forms = [KEY.secret, KEY.secret.hex().encode(), base64.b64encode(KEY.secret), base64.b32encode(KEY.secret)[:48]]
    assert not contain(everything, [form[: len(form) // 2] for form in forms])


@every_scheme
async def test_an_encrypted_version_is_never_taken_for_weights(tmp_path, scheme):
    async with controller(tmp_path, federation(3, 1, **SCHEMES[scheme])) as addresses:
        await sites(addresses["grpc"], 3, tmp_path)
    file = tmp_path / "state" / "models" / "v000001.safetensors"
    with pytest.raises(ValueError, match="is encrypted: `metisfl model decrypt`"):
        read_model(file)
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history:
        assert formats.state_format(history) == formats.ENCRYPTED_VERSIONS
    given = federation(1, 1, initialModel={"from": "File", "file": str(file)})
    async with controller(tmp_path / "next", given) as addresses:
        await site(addresses["grpc"], 0, tmp_path, key=None)
        assert "the file is encrypted" in (await get(addresses, "federation")).json()["message"]


@every_scheme
async def test_learners_without_the_key_are_refused_also_after_a_restart(tmp_path, scheme):
    async def refusals(address):
        with pytest.raises(FatalError, match=f"has no key: get the model key {KEY.fingerprint} .* --key"):
            await site(address, 2, tmp_path, key=None)
        with pytest.raises(FatalError, match=f"key {OTHER_KEY.fingerprint}, and the federation's is {KEY.fingerprint}"):
            await site(address, 2, tmp_path, key=OTHER_KEY)

    async with controller(tmp_path, federation(3, 1, **SCHEMES[scheme])) as addresses:
        first = asyncio.ensure_future(sites(addresses["grpc"], 2, tmp_path))
        await until(addresses, lambda status: status["learners"])
        await refusals(addresses["grpc"])
        await asyncio.gather(first, site(addresses["grpc"], 2, tmp_path))
    async with controller(tmp_path, federation(3, 1, **SCHEMES[scheme])) as addresses:
        await refusals(addresses["grpc"])


async def test_a_learner_with_a_key_refuses_terms_without_encryption(tmp_path):
    async with controller(tmp_path, federation(1, 1)) as addresses:
        with pytest.raises(FatalError, match="has a model key, and the federation does not encrypt"):
            await site(addresses["grpc"], 0, tmp_path)
        assert (await get(addresses, "models")).json() == []


@every_scheme
async def test_a_controller_that_starts_again_gets_untrained_weights_as_version_0(tmp_path, scheme):
    """The learners' `initial_weights` returns the trained ones by then."""
    current = {}
    async with following(current) as address:
        async with controller(tmp_path / "first", federation(3, 10_000, **SCHEMES[scheme])) as addresses:
            current |= addresses
            learners = asyncio.ensure_future(sites(address, 3, tmp_path, Shared))
            await until(addresses, lambda status: status["committedRounds"] >= 1)
        async with controller(tmp_path / "second", federation(3, 1, **SCHEMES[scheme])) as addresses:
            current |= addresses
            await learners
    assert not read_model(tmp_path / "second" / "state" / "models" / "v000000.safetensors")["w"].any()
    np.testing.assert_allclose(version(tmp_path / "second", 1)["w"], expected([[0, 1, 2]]), rtol=0, atol=1e-6)


class Shared(Site):
    """Its instances share their weights, as with a model in a global variable."""

    latest: dict = {}

    def initial_weights(self):
        return {"w": self.latest.get(self.context.state_dir, self.weights)}

    def train(self, weights, task):
        result = super().train(weights, task)
        self.latest[self.context.state_dir] = self.weights
        return result
