"""An address is not a member, and nothing is said of what a capture does not show."""

import pytest

from raftmon.driver.cli import main
from raftmon.monitor.packets.capture_reader import read_capture
from tests.driver.analysis.health.test_incidents import DATA, incident, to_numbers

OWN_ADDRESSES = [f"--node=m{number}=10.9.0.1{number}" for number in (1, 2, 3)]


@pytest.mark.parametrize("nodes", [[], OWN_ADDRESSES], ids=["addresses", "names"])
@pytest.mark.parametrize("name", ["ok-one-local-connect", "ok-checked-by-members", "ok-sidecar"])
def test_port_checks_and_sidecars_are_no_members(name, nodes, explain_json):
    diagnosis = explain_json(incident(name), *nodes)
    assert (diagnosis["condition"], len(diagnosis["members"])) == ("healthy", 3)
    assert ("127.0.0.6" in "".join(diagnosis["notes"])) == (name == "ok-sidecar")


@pytest.mark.parametrize("sidecar", [[10, 9, 0, 11], [127, 0, 0, 1], [172, 17, 0, 1]], ids=str)
def test_a_sidecar_may_have_any_address(sidecar, explain_json, copy_capture):
    def move(packet):
        return [packet.data[:20].replace(bytes([127, 0, 0, 6]), bytes(sidecar)) + packet.data[20:]]

    diagnosis = explain_json(copy_capture(incident("ok-sidecar"), move))
    assert (diagnosis["condition"], to_numbers(diagnosis["members"])) == ("healthy", [11, 12, 13])


@pytest.mark.parametrize("nodes", [[], OWN_ADDRESSES], ids=["addresses", "names"])
def test_addresses_that_cannot_be_paired_are_reported_and_not_called_normal(nodes, explain_json):
    diagnosis = explain_json(incident("ok-service-nat"), *nodes)
    assert (diagnosis["condition"], diagnosis["findings"]) == ("unknown", [])
    assert diagnosis["headline"].endswith("--node NAME=ADDRESS,ADDRESS.")
    assert "cannot be paired with 10.96.0.12 and 10.96.0.13" in "".join(diagnosis["unseen"])


def test_a_member_may_have_two_addresses(explain_json):
    nodes = ["--node=m1=10.9.0.11", "--node=m2=10.9.0.12,10.96.0.12", "--node=m3=10.9.0.13,10.96.0.13:2380"]
    diagnosis = explain_json(incident("ok-service-nat"), *nodes)
    assert (diagnosis["condition"], diagnosis["members"], diagnosis["probable_leader"]) == (
        "healthy",
        ["m1", "m2", "m3"],
        "m1",
    )


@pytest.mark.parametrize("second", ["10.9.0.11", "", "host"])
def test_a_second_address_must_be_one_that_no_other_member_has(second):
    assert main(["explain", str(incident("ok-tls")), OWN_ADDRESSES[0], f"--node=m2=10.9.0.12,{second}"]) == 64


def test_two_clusters_are_two(explain_json):
    diagnosis = explain_json(incident("ok-two-clusters"))
    assert list(map(to_numbers, diagnosis["clusters"])) == [[11, 12, 13], [14, 15, 16]]
    assert "10.9.0.11 seems to lead, and 10.9.0.12 and 10.9.0.13 answer" in diagnosis["headline"]
    assert "10.9.0.16 seems to lead, and 10.9.0.14 and 10.9.0.15 answer" in diagnosis["notes"][0]


@pytest.mark.parametrize("name", ["follower-disk-hung-on-member", "service-nat-dead"])
def test_the_leader_is_known_beside_a_sick_follower(name, explain_json):
    assert explain_json(incident(name))["probable_leader"] == "10.9.0.11"


def test_one_request_for_votes_does_not_show_a_lost_quorum(explain_json):
    assert explain_json(DATA / "cluster-id-mismatch.pcap.gz")["condition"] == "degraded"


def test_a_gap_in_the_capture_is_no_outage(explain_json):
    diagnosis = explain_json(incident("ok-tcpdump-stalls"))
    assert diagnosis["condition"] == "healthy"
    assert "The capture misses 3.6 s" in diagnosis["headline"]


@pytest.mark.parametrize(
    "path", [incident("ok-tls"), incident("ok-3.7"), DATA / "idle.pcap.zst"], ids=lambda path: path.name
)
def test_a_gap_of_an_election_timeout_is_no_pause(path, explain_json, copy_capture):
    zero_ns = next(read_capture(path)).time_ns
    capture = copy_capture(path, lambda packet: [] if 1e9 < packet.time_ns - zero_ns < 2.5e9 else [packet.data])
    diagnosis = explain_json(capture)
    assert diagnosis["findings"] == []
    assert "TCP went on" in "".join(diagnosis["unseen"])


@pytest.mark.parametrize("skipped_packets", [0, 1000], ids=["from the start", "in mid-stream"])
@pytest.mark.parametrize("address", [[127, 0, 0, 1], [172, 17, 0, 1]], ids=str)
def test_members_that_all_dial_from_one_address_have_not_moved(address, skipped_packets, explain_json, copy_capture):
    def move(packet):
        header = packet.data[:20].replace(bytes([127, 0, 0, 1]), bytes(address))
        header = header.replace(bytes([127, 0, 0]), bytes(address[:3]))
        return [header + packet.data[20:]] * (packet.number > skipped_packets)

    diagnosis = explain_json(copy_capture(DATA / "one-host-addresses.pcap.zst", move))
    assert (diagnosis["condition"], len(diagnosis["members"])) == ("healthy", 3)


def test_appends_without_a_receiver_are_not_denied(explain_json):
    assert "the appends name no receiver" in "".join(explain_json(DATA / "one-host-ports.pcap.zst")["unseen"])
