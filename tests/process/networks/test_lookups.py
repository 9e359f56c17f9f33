"""Connections to IP addresses never wait for DNS, and names work again when DNS does.

`lookups.py` has the assertions for each part of parti, and `dns_outage.py` those for clusters.
"""

import pytest

from tests.process.networks.isolation import MARKS, SCENARIO_S, namespace_programs, run_isolated
from tests.process.networks.lookups import LOST_PACKET, PARTS
from tests.process.networks.name_server import FAULTS

pytestmark = [*MARKS, pytest.mark.timeout(SCENARIO_S + 20)]


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("part", PARTS)
def test_an_ip_address_is_reached_during_the_fault_and_a_name_after_it(part, fault):
    ip, _ = namespace_programs()
    run_isolated("lookups", part, fault, programs=[ip])


@pytest.mark.parametrize("part", ["sidecar", "gateway", "operator"])
def test_one_lost_packet_fails_no_call(part):
    """The other parts leave their lookups to gRPC or the database driver."""
    ip, _ = namespace_programs()
    run_isolated("lookups", part, LOST_PACKET, programs=[ip])


@pytest.mark.parametrize(
    "fault", [FAULTS[0], *(pytest.param(each, marks=pytest.mark.long) for each in FAULTS[1:])]
)
def test_a_member_dies_and_restarts_during_the_fault(fault):
    run_isolated("dns_outage", fault, programs=namespace_programs())
