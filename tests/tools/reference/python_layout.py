"""What the Python reference describes in full, and in which order: the names that users call or implement.

Every other exported name gets its first sentence, and a link to its source. Names are separated by spaces.
"""

SECTIONS = {
    "testing": {
        "The fixtures": "TestCluster TestClients TestHistory TestMonitor",
        "Helpers for a test": "eventually until under_load Load needs note NotSetUp RaftmonWarning",
        "What the fixtures return": "Message LogGrid NodeLog Incident Phase Application TestMembers",
        "Testing a rule without a cluster": "replay ReplayResult MessageResult",
        "Directed tests of Raft": "TestRaft FrozenRaft votes pre_votes replication Proposal Pending",
        "Declaring a server's features": "FeatureSet Feature",
    },
    "rules": {
        "What a rule receives": "PacketView MessageView Context",
        "Common actions": "accept drop delay duplicate rewrite kill pause",
        "Actions on packets": "reject loss loss_bursts rate reorder corrupt work",
        "Actions on messages": "hold release replay forge",
        "Your own action": "Verdict Copy Task",
    },
    "scenario": {"Writing a scenario": "Scenario Stage CouldNotSetUp without"},
    "systems": {
        "The adapter": "Adapter NodeCommand Host Topology Options AdapterHooks ask_until",
        "The client": "Client Definite Indefinite Row raise_outcome HttpClient LineAdapter LineClient",
        "Common capabilities": "Leader Leadership Forming CommandLine Members Hash Inspect LocalRead",
        "Describing your Raft": "RaftTraits raft_by_names",
    },
    "codecs": {
        "The codec": "Codec Variant with_entries",
        "Reading a stream": "FramedTap CodecTap LengthPrefixedTap taps_of unit_of",
        "Reading calls": "HttpCalls GrpcCalls",
        "What a codec produces": "RaftMessage Entry LoggedOperation",
    },
    "faults": {"Writing a fault": "Fault Effect FaultKind FaultOption Receipt Unavailable Target"},
    "checkers": {"Checkers and models": "read_history checker Result Operation Model NondeterministicModel"},
    "workloads": {"Workloads": "Workload ThreadPlan Call WorkloadKind"},
    "topologies": {"Topologies": "TopologyKind Placement Quality"},
    "search": {"Declaring an API for searches": "Api RequestKind ApiClient"},
    "campaigns": {"Starting a search": "search_api search_faults trial_config search_messages shrink_run"},
}
"""By public module, the title of each section with its names."""

ON_SHARED_PAGE = ("checkers", "workloads", "topologies", "search", "campaigns")
"""These modules have one section each, on one page."""

FIRST_MEMBERS = {
    "TestCluster": """
        nodes leader followers others term recorded client kill stop start restart pause resume isolate cut heal fault
        receipt wait_healthy answering move_leader messages query log
    """,
    "TestHistory": "assert_valid assert_stores_equal incidents outages",
    "TestMonitor": "add rule remove heal rules stats variables notes when triggers held release",
    "Stage": "nodes leader write read client fault paused start until work_under read_back anomaly violation",
    "Target": "alive leader add_rules remove_rules rule_counts kill stop start pause resume",
}
"""By class, the members that come first. The others follow in the order of the source."""
