"""A consortium without Kubernetes does not need the extra `cluster`."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.extended

MODULES = ["metisfl_cli.offer_making", "metisfl_cli.study_requests", "metisfl_cli.trial.sites"]


def test_offers_studies_and_checks_of_sites_need_no_client_of_kubernetes():
    code = f"import sys; sys.modules.update(kubernetes=None, websocket=None); import {', '.join(MODULES)}"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
