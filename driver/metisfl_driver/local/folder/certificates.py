"""The certificates of a federation on one machine, as files in its run folder.

tls/root/          tls.crt, tls.key: only read by this process
tls/controller/    ca.crt, tls.crt, tls.key, issuer.crt, issuer.key
tls/group:<name>/  ca.crt, tls.crt, tls.key: the bootstrap certificate of the group's learners
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

from metisfl.host.files import remove_left_overs, write_private
from metisfl.tls.certificate_set import CertificateSet, CompleteCertificateSet, Lifetimes, renewed
from metisfl.tls.pem import (
    CA_FILE,
    CERTIFICATE_FILE,
    ISSUER_CERTIFICATE_FILE,
    ISSUER_KEY_FILE,
    KEY_FILE,
    KeyPair,
    read_certificates,
    renewal_time,
)

# These are renewed when a run is resumed. Learners renew their own certificates.
LIFETIMES = Lifetimes(server=timedelta(days=365), bootstrap=timedelta(days=365))


@dataclass(frozen=True)
class CertificateFolder:
    """The folder with a run's certificates. `prepare` creates the missing ones, so a resumed run keeps its own."""

    root: Path

    @property
    def controller(self) -> Path:
        """Value of METISFL_TLS_DIR for the controller."""
        return self.root / "controller"

    def learners(self, group: str) -> Path:
        """Value of METISFL_TLS_DIR for a group's learners."""
        # With the colon, the name of a group cannot be that of another folder.
        return self.root / f"group:{group}"

    def prepare(
        self,
        federation: str,
        groups: Iterable[str],
        now: datetime,
        lifetimes: Lifetimes = LIFETIMES,
        server_names: Iterable[str] = (),
    ) -> None:
        """Write the certificates of the federation whose UID is `federation`.

        `server_names` are additional names for the controller's certificate.

        Raises PemError if the root is damaged, and OSError if files cannot be written.
        """
        groups = list(groups)
        certificates = renewed(self._read_existing(groups), federation, groups, lifetimes, now, server_names)
        for folder, files in self._files_by_folder(certificates).items():
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            for name, content in files.items():
                remove_left_overs(folder / name)
                write_private(folder / name, content)

    def renewal_time(self, groups: Iterable[str]) -> datetime:
        """Return the time from which `prepare` renews a certificate. Raises PemError and OSError."""
        files = [self.controller / CERTIFICATE_FILE, self.controller / ISSUER_CERTIFICATE_FILE]
        files += [self.learners(group) / CERTIFICATE_FILE for group in groups]
        return min(renewal_time(read_certificates(file.read_bytes())[0]) for file in files)

    def _files_by_folder(self, certificates: CompleteCertificateSet) -> dict[Path, Mapping[str, bytes]]:
        """Return the files to write for a set of certificates: for each folder, their contents by name."""
        ca = {CA_FILE: certificates.root.certificate}
        issuer = {ISSUER_CERTIFICATE_FILE: certificates.issuer.certificate, ISSUER_KEY_FILE: certificates.issuer.key}
        layout: dict[Path, Mapping[str, bytes]] = {
            self.root / "root": _pair_files(certificates.root),
            self.controller: {**ca, **_pair_files(certificates.server), **issuer},
        }
        for group, bootstrap in certificates.bootstraps.items():
            layout[self.learners(group)] = {**ca, **_pair_files(bootstrap)}
        return layout

    def _read_existing(self, groups: Iterable[str]) -> CertificateSet:
        """Read the certificates that are already in the folder. Missing ones are None, or left out for groups."""
        bootstraps = {group: _read_pair(self.learners(group)) for group in groups}
        return CertificateSet(
            _read_pair(self.root / "root"),
            _read_pair(self.controller, ISSUER_CERTIFICATE_FILE, ISSUER_KEY_FILE),
            _read_pair(self.controller),
            {group: pair for group, pair in bootstraps.items() if pair is not None},
        )


def _pair_files(pair: KeyPair) -> dict[str, bytes]:
    return {CERTIFICATE_FILE: pair.certificate, KEY_FILE: pair.key}


def _read_pair(folder: Path, certificate: str = CERTIFICATE_FILE, key: str = KEY_FILE) -> KeyPair | None:
    try:
        return KeyPair((folder / certificate).read_bytes(), (folder / key).read_bytes())
    except FileNotFoundError:
        return None
