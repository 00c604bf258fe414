"""The addresses that the operator gives to a controller also work in a cluster with IPv6."""

from tests.support.loopback import LOOPBACKS, answering


async def test_both_ports_answer_on_ipv4_and_ipv6(served):
    async with served(http="0.0.0.0:0", settings={"METISFL_GRPC_ADDRESS": "0.0.0.0:0"}) as table:
        for address in (table.grpc, table.http):
            assert answering(int(address.rpartition(":")[2])) == LOOPBACKS
