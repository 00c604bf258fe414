"""State directories with encrypted versions."""

import pytest

from metisfl import formats
from metisfl.federation.sources import Sources
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.spec import parse_federation
from metisfl.wire.layout import Layout, TensorSpec
from metisfl.wire.transport import Transport
from metisfl_controller.aggregation.memory import ModelMemory
from metisfl_controller.conductor.learners.key_check import adopt_key, key_refusal
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.encryption import StoredEncryption
from metisfl_controller.state.records import StateError
from metisfl_controller.state.registry import Registry
from metisfl_controller.state.store import Store
from tests.support.in_process import federation

CENTRAL, SWARM = (parse_federation(federation(2, 1, topology={"type": kind})) for kind in ("Central", "Swarm"))
LAYOUT = Layout((TensorSpec("w", "float32", (3,)),))


@pytest.mark.parametrize(("before", "after"), [(SWARM, CENTRAL), (CENTRAL, SWARM)])
@pytest.mark.parametrize("uid", ["same", "restored"])
def test_a_run_cannot_continue_with_another_topology(tmp_path, before, after, uid):
    store = Store(tmp_path, "same", "test", federation=before)
    store.commit_initial(LAYOUT, LAYOUT.allocate())
    store.close()
    with pytest.raises(StateError, match=r"topology\.type"):
        Store(tmp_path, uid, "test", adopt=True, federation=after)


def test_a_trained_version_in_the_clear_is_not_served_as_an_encrypted_one():
    """Earlier releases recorded no fixed fields."""
    with pytest.raises(ValueError, match="not encrypted for Swarm"):
        StoredEncryption(Scheme.SWARM).restore(4, {})


async def test_the_key_can_be_corrected_until_version_0_records_it(tmp_path):
    def committed():
        return CommittedState(
            Store(tmp_path, "uid", "test"), ModelMemory(1 << 20, tmp_path), Transport(scheme=Scheme.SWARM)
        )

    def joins(ordinal, fingerprint):
        request = pb.JoinRequest(group="site", ordinal=ordinal, key_fingerprint=fingerprint)
        if key_refusal(request, state.model_format, registry):
            return False
        registry.join("site", ordinal, "", 0.0)
        adopt_key(request, state.model_format)
        return True

    state, registry = committed(), Registry(Sources.on_one_machine(SWARM.spec), 20)
    assert [joins(0, "wrong"), joins(1, "right"), joins(0, "right"), joins(1, "right")] == [True, False, True, True]
    await state.checkpoints.commit_initial(LAYOUT, LAYOUT.allocate(), state.model_format.unsent)
    assert await state.store_thread.run(lambda store: store.format) == formats.FIRST_STATE
    await state.close()
    state, registry = committed(), Registry(Sources.on_one_machine(SWARM.spec), 20)
    await state.load()
    assert [joins(0, "wrong"), joins(0, "right")] == [False, True]
    await state.close()
