"""Identity keys as people make them, with ssh-keygen, and files that are something else."""

import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.rsa import generate_private_key
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.identity_files import read_identities


def write(file: Path, key: Any = None) -> str:
    """A private key, and its public one as a line for the list of all."""
    made = key or Ed25519PrivateKey.generate()
    file.write_bytes(made.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()))
    return made.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


@pytest.fixture
def peers(tmp_path: Path) -> Path:
    """The keys a, b and c, and a file with all of them."""
    lines = [f"{write(tmp_path / name)} hospital-{name}" for name in "abc"]
    file = tmp_path / "peers"
    file.write_text("# all sites\n\n" + "\r\n".join(lines))
    return file


def test_all_sites_have_the_same_list(peers: Path) -> None:
    found = [read_identities(peers.with_name(name), peers) for name in "abc"]
    assert (
        found[0].known
        == found[1].known
        == found[2].known
        == {each.own.public_key().public_bytes_raw() for each in found}
    )


@pytest.mark.skipif(shutil.which("ssh-keygen") is None, reason="needs OpenSSH")
def test_keys_of_ssh_keygen(peers: Path, tmp_path: Path) -> None:
    for name, passphrase in (("mine", ""), ("locked", "a secret")):
        make = ["ssh-keygen", "-q", "-t", "ed25519", "-N", passphrase, "-f", tmp_path / name]
        subprocess.run(make, check=True, timeout=30)
    peers.write_text(peers.read_text() + "\n" + (tmp_path / "mine.pub").read_text())
    assert len(read_identities(tmp_path / "mine", peers).known) == 4
    with pytest.raises(FatalError, match="locked: the key needs a passphrase"):
        read_identities(tmp_path / "locked", peers)


def test_what_is_wrong_with_a_file_is_said(peers: Path, tmp_path: Path) -> None:
    write(tmp_path / "rsa", generate_private_key(65537, 2048))
    write(tmp_path / "stranger")
    (tmp_path / "two").write_text("\n".join(peers.read_text().splitlines()[:4]))
    (tmp_path / "names").write_text("hospital-a\n")
    for identity, known, problem in (
        ("nowhere", "peers", "nowhere: cannot be read: No such file"),
        ("peers", "peers", "peers: this is no private key in OpenSSH's format; make one with `ssh-keygen"),
        ("rsa", "peers", "rsa: the key is of another type than ed25519"),
        ("stranger", "peers", "peers: your own public key is missing"),
        ("a", "two", "two: 2 keys; 3 to 50 are possible"),
        ("a", "names", "names: line 1 is no public key such as `ssh-ed25519"),
        ("a", "nothing", "nothing: cannot be read"),
    ):
        with pytest.raises(FatalError) as raised:
            read_identities(tmp_path / identity, tmp_path / known)
        assert problem in str(raised.value)
        assert raised.value.code is ExitCode.SETTINGS
