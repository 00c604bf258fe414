"""Writes the bundle of an external site."""

from typing import Any

from metisfl_driver.bundle import (
    Bundle,
    BundleSpec,
    BundleTls,
    make_bundle,
)

TLS = BundleTls(
    ca="-----BEGIN CERTIFICATE-----\nca\n",
    certificate="-----BEGIN CERTIFICATE-----\nbootstrap\n",
    key="-----BEGIN PRIVATE KEY-----\nkey\n",
    server_name="controller.u-1.metisfl.internal",
)


def bundle(**changes: Any) -> Bundle:
    values = {
        "federation": "digits",
        "group": "hospital-b",
        "max_learners": 4,
        "endpoint": "fl.example.org:443",
        "entrypoint": "pkg.mod:Class",
        "tls": TLS,
    }
    return make_bundle(BundleSpec(**{**values, **changes}))
