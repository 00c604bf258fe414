"""A small archive of a federation, and its parts."""

import hashlib
import io
import sqlite3
from contextlib import closing
from datetime import UTC, datetime

import numpy as np
import safetensors.numpy

from metisfl.archive import Manifest, Member, write
from metisfl.federation.partitions import PartitionPlan

MODELS = {"models/v000006.safetensors": b"", "models/v000007.safetensors": bytes(range(256)) * 10}


def history(*statements: str) -> bytes:
    """A database as the controller exports it, as far as archives are concerned, and changed by some statements."""
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as database:
        database.execute("PRAGMA page_size = 512")
        database.execute("CREATE TABLE versions (version INTEGER PRIMARY KEY, file, sha256, stored)")
        database.execute("CREATE TABLE rule_states (version INTEGER PRIMARY KEY, file, sha256)")
        database.execute("INSERT INTO versions VALUES (5, 'v000005.safetensors', '', 0)")
        for number, content in zip((6, 7), MODELS.values(), strict=True):
            digest = hashlib.sha256(content).hexdigest()
            database.execute("INSERT INTO versions VALUES (?, ?, ?, 1)", (number, f"v{number:06}.safetensors", digest))
        for statement in statements:
            database.execute(statement)
        return database.serialize()


CONTENTS = {"history.sqlite": history(), **MODELS}


def member(name: str, content: bytes) -> Member:
    return Member(name=name, bytes=len(content), sha256=hashlib.sha256(content).hexdigest())


MANIFEST = Manifest(
    release="0.1",
    created=datetime(2026, 3, 1, tzinfo=UTC),
    federation="digits",
    uid="1f3c",
    version=7,
    plan=PartitionPlan(count=4, offsets={"a": 0, "b": 2}, sizes={"a": 2, "b": 1}),
    members=[member(*entry) for entry in CONTENTS.items()],
)


def archive(manifest: Manifest = MANIFEST) -> bytes:
    return b"".join(write(manifest, [io.BytesIO(content) for content in CONTENTS.values()]))


def archive_with_rule_state(name: str) -> bytes:
    """An archive whose aggregation rule has stored an array with this name."""
    state = safetensors.numpy.save({name: np.zeros(3, np.uint8)})
    row = f"INSERT INTO rule_states VALUES (7, 'v000007-rule.safetensors', '{hashlib.sha256(state).hexdigest()}')"
    contents = {"history.sqlite": history(row), **MODELS, "models/v000007-rule.safetensors": state}
    manifest = MANIFEST.model_copy(update={"members": [member(*entry) for entry in contents.items()]})
    return b"".join(write(manifest, [io.BytesIO(content) for content in contents.values()]))
