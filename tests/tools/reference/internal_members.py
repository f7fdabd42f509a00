"""The members of public classes that the reference leaves out, because only raftmon itself has a use for them."""

INTERNAL_MEMBERS = {
    # raftmon.checkers
    "Result": "from_row to_row",
    # raftmon.codecs
    "Codec": "takes_rules can_forge speaks",
    "CodecTap": "rule_unit",
    "FramedTap": "data hole end",
    # raftmon.faults
    "FaultKind": "asks_for_leader why_not unavailable check made",
    "FaultOption": "value check",
    "Receipt": "to_json met_nothing",
    "Target": """
        __init__ inspect_restored codecs monitor_pid why_monitor_died check_alive show_rule_output
        start_guard describe_hindrance lift_user_rules restore_user_rules begin_clock acts start_requested revive
        find_removal_ns deaths take_deaths list_exits restarted spawn list_voters
        find_waiver list_voting_members read_counters has_left list_reported_roles start_limit_s
        find_busiest_group hides_leader has_read_message has_shown_leader
        find_leader arm armed find_hit_links message_reach silence_hosts start_once_with program application_hosts
        record_call release_holds
    """,
    # raftmon.rules
    "Action": "stage terminal parsable mechanism once",
    "MessageView": "of",
    # raftmon.scenario
    "Scenario": "beyond_tcp status status_source fix",
    "Stage": "__init__ close settle",
    # raftmon.systems
    "Topology": "star with_spares with_members",
    # raftmon.testing
    "Phase": "labels",
    "LogGrid": "__init__",
    "Application": "__init__",
    "Load": "__init__ close check_progress end_faults restore_rules",
    "TestClients": "__init__",
    "TestCluster": "__init__ close seed_choices fault_count has_read_message",
    "TestHistory": "__init__",
    "TestMembers": "__init__",
    "TestMonitor": "__init__ close node begin add_given switch_set_up take_acts kill start stop record_deliveries",
    "TestRaft": "__init__ close heal_at_end list_unread_types need_all_read need_connected need_asked "
    "describe_power_cuts choose_group_of_keys prepare",
    "FrozenRaft": "change_node adopt_client check_rules get_ahead overtake await_term paused follower_serves "
    "catch_up wait_started release_messages record_arrivals",
}
"""By class, the members' names with spaces between them. They are also left out in its subclasses."""
