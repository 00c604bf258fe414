"""A node dies without notice. The run says so, outlasts it, and ends with the exact model.

Each test prints how long the recovery took, which `pytest -s` shows.
"""

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster.federations.nodes import KindNodes, OwnNodes, on, preferably_on

pytestmark = pytest.mark.alone

NAME = "study"
LEARNER, CONTROLLER = "study-b-0", "study-controller-0"
OPERATOR = ("-n", "metisfl-system")
SECONDS = 300


@pytest.fixture
def nodes(cluster: Any, kubectl: Any, operator: Any) -> Iterator[OwnNodes | KindNodes]:
    """The operator's pod does not run on the doomed node."""
    if not (cluster.is_ours or cluster.context.startswith("kind-")):
        pytest.skip("only the nodes of hack/cluster and of kind can be cut off")
    made = OwnNodes() if cluster.is_ours else KindNodes(cluster.context.removeprefix("kind-"))
    if not cluster.is_ours and not kubectl("get", "node", made.doomed, "--ignore-not-found"):
        pytest.skip(f"the cluster has no node {made.doomed} to cut off; `make kind` creates a cluster with a worker")
    try:
        made.create()
        if not cluster.is_ours:
            operator.upgrade(**on(made.first))
        yield made
    finally:
        made.clean_up()
        kubectl("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=180s", timeout=190)
        if not cluster.is_ours:
            operator.upgrade()


class Study:
    """Two learners add 1 and 3 to the model. Any round without exactly one update of each changes its final value."""

    def __init__(self, tiny: Any, nodes: Any, learner: dict[str, Any], controller: dict[str, Any]) -> None:
        self.tiny, self.lab = tiny, tiny.lab
        tiny.code(NAME)
        tiny.start(
            NAME,
            {},
            seconds=1,
            learnerGroups=[{"name": "a", **on(nodes.other)}, {"name": "b", "parameters": {"factor": "3"}, **learner}],
            controller=controller,
            # Three such deadlines pass before Kubernetes notices a dead node and a new pod runs.
            protocol={"synchronous": {"roundDeadlineSeconds": 15}},
            termination={"maxRounds": 100_000},
        )
        tiny.until_round(NAME, 2)
        self._began = time.monotonic()

    def pod(self, name: str) -> dict[str, Any]:
        return json.loads(self.lab.kubectl("get", "pod", name, "-n", self.lab.namespace, "-o", "json"))

    def after(self, disturbance: Any) -> None:
        disturbance()
        self._began = time.monotonic()

    def until(self, what: str, probe: Any) -> None:
        self.lab.until(what, probe, SECONDS)
        print(f"{what}: after {time.monotonic() - self._began:.0f} s")

    def until_lost(self) -> str:
        """Returns the message of Progressing."""
        self.until("the node is reported", lambda: self.lab.condition(NAME, "Progressing")[:2] == ("False", "NodeLost"))
        return self.lab.condition(NAME, "Progressing")[2]

    def until_it_trains(self) -> None:
        stopped_at = self.lab.status(NAME)["currentRound"]
        self.until("rounds go on", lambda: self.lab.status(NAME)["currentRound"] > stopped_at)

    def check_the_model(self) -> None:
        self.lab.edit(NAME, termination={"maxRounds": self.lab.status(NAME)["currentRound"] + 2})
        status = self.lab.until_complete(NAME, SECONDS)
        assert float(status["metrics"][0]["value"]) == 2 * status["globalModel"]["version"]
        assert {tuple(each.contributors) for each in self.lab.rounds(NAME)} == {("a-0", "b-0")}


@pytest.mark.parametrize("cut", ["cut_power", pytest.param("cut_link", marks=pytest.mark.slow)])
def test_a_learner_without_a_volume_is_replaced(nodes: Any, tiny: Any, cut: str) -> None:
    study = Study(tiny, nodes, preferably_on(nodes.doomed), on(nodes.first))
    assert study.pod(LEARNER)["spec"]["nodeName"] == nodes.doomed
    study.after(getattr(nodes, cut))
    message = study.until_lost()
    assert "waiting for b-0" in message
    assert f"node {nodes.doomed} is lost" in message
    study.until_it_trains()
    assert study.pod(LEARNER)["spec"]["nodeName"] != nodes.doomed
    if cut == "cut_link":
        # The old process returns, until its kubelet ends it.
        study.after(nodes.restore)
        study.until_it_trains()
    study.check_the_model()


@pytest.mark.slow
@pytest.mark.parametrize("pod", [LEARNER, CONTROLLER])
def test_a_pod_with_a_volume_waits_until_its_node_is_known_to_be_off(nodes: Any, tiny: Any, pod: str) -> None:
    # Kubernetes would evict the pod after five minutes.
    soon = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "tolerationSeconds": 5}
    doomed = preferably_on(nodes.doomed) | {"tolerations": [soon | {"effect": "NoExecute"}]}
    if pod == LEARNER:
        study = Study(tiny, nodes, doomed | {"storage": {}}, on(nodes.first))
    else:
        study = Study(tiny, nodes, on(nodes.other), doomed)
    before = study.pod(pod)
    assert before["spec"]["nodeName"] == nodes.doomed

    study.after(nodes.cut_power)
    assert "the pod has a volume" in study.until_lost()
    study.until("the pod is evicted", lambda: "deletionTimestamp" in study.pod(pod)["metadata"])
    grace_ends = study.pod(pod)["metadata"]["deletionTimestamp"]
    study.until("its grace period is over", lambda: time.strftime("%FT%TZ", time.gmtime()) > grace_ends)
    assert study.pod(pod)["metadata"]["uid"] == before["metadata"]["uid"]
    described = tiny.lab.metisfl("describe", NAME)
    print(described)
    assert "NodeLost" in tiny.lab.kubectl("get", "mfed", "-n", tiny.lab.namespace)
    assert f"{pod}: being deleted on node {nodes.doomed}" in described
    assert "alerts.md#a-node-is-lost" in described

    taint = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
    study.after(
        lambda: tiny.lab.kubectl("taint", "node", nodes.doomed, taint) if nodes.volumes_move else nodes.restore()
    )
    study.until_it_trains()
    study.check_the_model()


@pytest.mark.slow
def test_the_operator_leaves_a_dead_node_and_can_be_upgraded(nodes: Any, tiny: Any, operator: Any) -> None:
    kubectl = tiny.lab.kubectl

    def leader() -> tuple[str, str]:
        """The pod that holds the Lease, and its node."""
        pod = kubectl("get", "lease", "metisfl", *OPERATOR, "-o", "jsonpath={.spec.holderIdentity}").partition("_")[0]
        return pod, kubectl(
            "get", "pod", pod or "none", *OPERATOR, "--ignore-not-found", "-o=jsonpath={.spec.nodeName}"
        )

    try:
        operator.upgrade(**preferably_on(nodes.doomed))
        study = Study(tiny, nodes, on(nodes.other), on(nodes.first))
        assert leader()[1] == nodes.doomed
        study.after(nodes.cut_power)
        study.until("another operator leads", lambda: leader()[1] not in ("", nodes.doomed))
        study.until_it_trains()

        second = leader()[0]
        study.after(lambda: operator.upgrade(**on(nodes.first)))
        study.until("the upgraded operator leads", lambda: leader()[0] not in ("", second))
        study.check_the_model()
    finally:
        operator.upgrade(**on(nodes.first))
        nodes.clean_up()
        operator.upgrade()
        tiny.lab.until("one operator", lambda: len(kubectl("get", "pods", *OPERATOR, "-o", "name").split()) == 1)
