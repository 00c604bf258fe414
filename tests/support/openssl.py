"""Certificates as somebody brings them along: made with the command `openssl`."""

import subprocess
from dataclasses import dataclass
from pathlib import Path

from metisfl.tls.pem import KeyPair
from tests.support.waiting import HANG_SECONDS

CA, KEY_USAGE = "basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign,cRLSign"
KEY_IDENTIFIERS = ("subjectKeyIdentifier=hash", "authorityKeyIdentifier=keyid")
AUTHORITY = (CA, KEY_USAGE, *KEY_IDENTIFIERS)


@dataclass(frozen=True)
class Maker:
    """Certificates in a folder, each with the name of its files, valid for a day from now."""

    folder: Path

    def make(self, name: str, issuer: str, *extensions: str) -> KeyPair:
        """`issuer`: the name of an earlier one, or its own."""
        self._openssl(f"genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out {name}.key")
        self._openssl(f"req -new -key {name}.key -subj /CN={name} -out {name}.csr")
        (self.folder / f"{name}.ext").write_text("\n".join(extensions))
        by = f"-signkey {name}.key" if issuer == name else f"-CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial"
        self._openssl(f"x509 -req -in {name}.csr {by} -days 1 -extfile {name}.ext -out {name}.crt")
        return KeyPair(self.certificate(name), (self.folder / f"{name}.key").read_bytes())

    def certificate(self, *names: str) -> bytes:
        """PEM of some certificates, one after the other."""
        return b"".join((self.folder / f"{name}.crt").read_bytes() for name in names)

    def _openssl(self, arguments: str) -> None:
        subprocess.run(
            ["openssl", *arguments.split()], cwd=self.folder, capture_output=True, check=True, timeout=HANG_SECONDS
        )
