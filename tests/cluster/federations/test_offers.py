"""Standing sites outside of the cluster take part in a submitted federation."""

import os
from contextlib import closing

import pytest
import yaml

from tests.support.consortium import Consortium


@pytest.mark.slow
def test_sites_approve_a_submitted_study_and_get_its_model(lab, kubeconfig, tmp_path, monkeypatch):
    monkeypatch.setitem(os.environ, "KUBECONFIG", str(kubeconfig))
    path = "jsonpath={.items[0].status.addresses[?(@.type=='InternalIP')].address}"
    expose = {"type": "NodePort", "host": lab.kubectl("get", "nodes", "-o", path).split()[0]}
    with closing(Consortium(tmp_path, ["site-a", "site-b", "site-c"])) as group:
        for name in group.names:
            group.serve(name)
        federation = group.federation("offered", controller={"expose": expose})
        (group.project / "federation.yaml").write_text(yaml.safe_dump(federation))
        group.metisfl("submit", "-n", lab.namespace)
        lab.until("the controller is exposed", lambda: expose["host"] in lab.status("offered").get("endpoint", ""))
        # The offer has the code that was submitted.
        (group.project / "learner.py").unlink()
        offered = group.offer("offered", ["offered", "-n", lab.namespace])
        assert "Conflicts with the policy: none" in group.site("site-a", "show", "offered")
        assert not group.imports.exists()
        group.approve_everywhere("offered", offered)
        lab.until_complete("offered")
        group.metisfl("model", "get", "offered", "-n", lab.namespace, "-o", tmp_path / "model.safetensors")
        group.assert_all_have_the_model("offered", tmp_path / "model.safetensors")
    lab.discard("offered")
