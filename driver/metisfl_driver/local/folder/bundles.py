"""Bundles for the external groups of a local run, for which `metisfl run` starts no learners."""

from pathlib import Path

from metisfl.spec import Federation
from metisfl.tls.pem import CA_FILE, CERTIFICATE_FILE, KEY_FILE
from metisfl_driver.bundle import BundleSpec, BundleTls, HubModel, make_bundle, write_bundle
from metisfl_driver.local.folder.certificates import CertificateFolder
from metisfl_driver.local.folder.run_folder import RunFolder


def write_bundles(
    federation: Federation, folder: RunFolder, uid: str, endpoint: str, name: str | None = None
) -> dict[str, Path]:
    """Write a bundle for each external group to the run's folder, and return the files by group.

    `endpoint` is the address at which sites reach the controller. `name` replaces the bundles' usual names.
    """
    tls = federation.spec.security.tls
    files = {}
    for group in federation.spec.learner_groups:
        if not group.external or group.max_learners is None:
            continue
        spec = BundleSpec(
            federation=federation.metadata.name,
            group=group.name,
            max_learners=group.max_learners,
            endpoint=endpoint,
            entrypoint=federation.spec.learner.entrypoint,
            environment=federation.spec.learner.environment,
            base_model=HubModel.of({**federation.spec.learner.parameters, **group.parameters}),
            tls=_tls(folder.certificates, group.name, tls.server_name(uid)) if tls.enabled else None,
        )
        file = folder.bundle(group.name)
        file.parent.mkdir(exist_ok=True)
        write_bundle(file, make_bundle(spec, name))
        files[group.name] = file
    return files


def _tls(certificates: CertificateFolder, group: str, server_name: str) -> BundleTls:
    folder = certificates.learners(group)
    ca, certificate, key = ((folder / name).read_text() for name in (CA_FILE, CERTIFICATE_FILE, KEY_FILE))
    return BundleTls(ca=ca, certificate=certificate, key=key, server_name=server_name)
