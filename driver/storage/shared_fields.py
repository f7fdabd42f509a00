"""The lists of what may leave a private run: its events, the fields of its records, and the columns of its messages.

Whatever is not listed is left out, so a new field stays private until it is added here. List a field by its stored name
if only raftmon words it. If it may quote a log, a program or an exception, give it a filter from ``quotes.py``.
Names that only earlier releases wrote are listed too, because a copy keeps the format of its run.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from raftmon.driver.storage.quotes import LEFT_OUT, quote_error, quote_finding, quote_log_line
from raftmon.setup.util import events
from raftmon.setup.util.secret_rule import Secret, replace_secrets
from raftmon.setup.util.secret_variables import list_references, refer_to
from raftmon.setup.util.shell_commands import find_option_values

Filter = Callable[[Any], Any]
"""Returns what may be shared of a JSON value."""


def _fields(names: str = "", /, **filters: Filter) -> Filter:
    """Return the filter of an object. It keeps the fields with these ``names``, and passes others through theirs."""
    listed = set(names.split())

    def select(record: Any) -> dict[str, Any] | None:
        if not isinstance(record, dict):
            return None
        kept = (name for name in record if name in listed or name in filters)
        return {name: filters[name](record[name]) if name in filters else record[name] for name in kept}

    return select


def _each(select: Filter) -> Filter:
    """Return the filter of a list, or of a table by name, whose items pass through ``select``."""

    def select_each(items: Any) -> Any:
        if isinstance(items, dict):
            return {name: select(item) for name, item in items.items()}
        return list(map(select, items)) if isinstance(items, list) else None

    return select_each


def _event(names: str = "", /, **filters: Filter) -> Filter:
    return _fields(f"event time_ns wall level component node author fault fault_id {names}", **filters)


def _leave_out(_value: object) -> str:
    return LEFT_OUT


def _refer_to_secrets(value: Any) -> Any:
    """Earlier releases recorded secrets, and a workload's options still have them."""
    return replace_secrets(value, refer_to)


def _refer_to_rule_option(option: object) -> str:
    """Put a reference in place of the value, so that a replay asks for it."""
    name, _, value = str(option).partition("=")
    is_reference = value in (f"$<{variable}>" for variable in list_references(value))
    return f"{name}={value if is_reference else refer_to(Secret(name.strip(), value))}"


def _refer_in_command(command: Any) -> list[str]:
    words = list(map(str, command)) if isinstance(command, list) else []
    for index, before, option in find_option_values(words, "rule-option"):
        words[index] = before + _refer_to_rule_option(option)
    return words


def _select_test(test: Any) -> Any:
    """The evidence for a broken property of Raft is its messages. Any other may be the end of a log."""
    names = "name title outcome own_outcome rule statement known_bugs crashed is_checked left_out"
    has_rule = isinstance(test, dict) and test.get("rule")
    return _fields(names, finding=quote_finding, evidence=_each(str if has_rule else quote_log_line))(test)


SETTINGS = _fields(
    """
    system server nodes clients client_hosts keys rate faults duration_s transparent seed name op_timeout_s workload pin
    fail_over rules scripts strict monitored record server_flags workload_options arrival mtbf_s topology
    link_latency_ms link_jitter_ms link_loss_percent codecs keep_data servers start_timeout_s leader allow_crash
    programs instances client_timeout_s client_user peers max_outage_s disks spares attached arguments_left_out
    """,
    options=_refer_to_secrets,
    rule_options=_each(_refer_to_rule_option),
)
CONFIG = _fields(
    """
    format raftmon_version settings nodes client_hosts faults links sites calls_sha256 monotonic_ns wall_ns utc_offset_s
    promises survives needs_majority most_voters peers_talk election_timeout_s reads thorough scenario where control
    call experiment server capture_gap clients_connected names_code has_secret from_backup shared_copy has_program
    """,
    config=SETTINGS,
    workload=_refer_to_secrets,
    test=_fields("title folder", command=_refer_in_command),
)
MONITOR_CONFIG = _fields(
    """
    queue hosts folder control monotonic_ns wall_ns mode seed rules scripts strict record decode codecs leave_to_kernel
    wanted_clients malformed queue_max_len copy_range hold_max record_backlog_bytes task_limit_s mtu tls setup_rules
    peers first_leader
    """,
    rule_options=_each(_refer_to_rule_option),
)
COUNTERS = _fields(
    """
    packets bytes judged dropped absorbed delayed copied modified injected inject_failed unknown_link malformed
    truncated queue_id_gaps passed clock_sets copies_lost copies_cut hold_overflow comments_cut connections_reset
    own_errors task_refused own_time_us hold_lateness_ms drop_source queue_length queue_length_most queue_kernel_dropped
    queue_user_dropped queue_dropped_ns load stalls_ms stalls_began_ns whole_segments socket_limit_bytes record compiled
    links library tls tcp_congestion_control held held_most gap_waited gap_dropped recorder_lost_packets
    recorder_lost_bytes recorder_backlog_most_bytes recorder rule_owners fault_links message_rules messages node_acts
    rules_waiting rules_refused rules_given rules_optional rules_unmet rules_forgotten rules_spent rules_hung
    rules_overtaken paused tasks_finished tasks_failed tasks_timed_out rule_windows rule_hits rule_texts finished
    disturbed damage longest_stall_ms
    """,
    rules=_each(
        _fields(
            "packets hits bytes errors unable changed first_change_ns resized scripted removed removed_ns",
            first_error=quote_error,
        )
    ),
    hooks_failed=_each(quote_error),
    reloads_failed=_each(quote_error),
    rule_warnings=_each(quote_error),
)
_FAULT = _fields(
    """
    name in_force_ns stop_ns did id owner options planned_s when is_named hard option nodes links hit_links kinds hits
    mechanisms delay_s wait_ns peers at_sender is_leaky is_in_monitor triggered_ns trigger_message reaction_ms start_ns
    leader_witness completed_ns in_force cuts ended_early ends_with_hit unavailable never_due lacked_leader
    heal_timed_out receipt has_own_receipt met_nothing health_before health_after recovered_ms terms terms_at_least
    leader_terms shown_by
    """,
    error=quote_error,
)
RESULTS = _fields(
    """
    began_ns ended_ns leader_before leader_after health_before health_after clients exits not_serving running
    final_reads interrupted lifted_rules connection_waits out_of_space requires_acts liberties unrecorded_keys
    doubtful_keys settled_checks valid reasons checkers explanations verdicts notes warnings interventions disturbed
    operations latency_ms incidents write_incidents outages node_outages longest_failover_ms leaders_at_once experiment
    sentences stayed_down final_check exemptions
    """,
    config=SETTINGS,
    monitor=COUNTERS,
    deaths=_each(quote_error),
    error=quote_error,
    faults=_each(_FAULT),
    rule_windows=_each(_FAULT),
    test=_select_test,
    scenario=_fields(
        "name title needs sources outcome mistake missing seconds run began_s ended_s blame forged",
        sentence=quote_finding,
    ),
)
APPLICATION_EVENT = _fields("format kind instance time_ns text status lock token hold_id earliest_ns ending")

EVENTS: dict[type[events.RunEvent], Filter] = {
    events.RunStarted: _event(config=SETTINGS),
    events.ServerEnvironment: _event("variables"),
    events.WorkloadReduced: _event("sentence"),
    events.WorkloadBegan: _event("begin_ns"),
    events.WorkloadEnded: _event("end_ns"),
    events.ClientRaised: _event(said=quote_error),
    events.ClientsStalled: _event("host length_ns"),
    events.Interrupted: _event(),
    events.FinishRequested: _event(),
    events.ClusterDown: _event(),
    events.ReportFailed: _event(error=quote_error),
    events.RunEnded: _event("valid"),
    events.RunFailed: _event(error=quote_error, trace=_leave_out),
    events.NodeStarted: _event(),
    events.NodeKilled: _event("peers took_ns"),
    events.NodeLostPower: _event("lost"),
    events.NodeStopped: _event("exit_code log took_ns", last_word=quote_log_line),
    events.NodeDied: _event("exit_code log was_removed", last_word=quote_log_line),
    events.NodePaused: _event("took_ns"),
    events.NodeResumed: _event(),
    events.NodeUpgraded: _event("server"),
    events.MemberChanged: _event("role"),
    events.NodeRefusesClients: _event("said"),
    events.NodeDataChanged: _event(),
    events.RuleSignalled: _event("what rule packet_ns done_ns peers"),
    events.RuleSignalNoticed: _event("what rule packet_ns done_ns peers"),
    events.ProgramDied: _event("program exit_code log", last_word=quote_log_line),
    events.Status: _event("role term"),
    events.StatusUnknown: _event(error=quote_error),
    events.FaultWaits: _event("trigger sentence"),
    events.FaultTriggered: _event("packet_ns sentence"),
    events.FaultStarted: _event("""
        effect owner hard nodes links mechanisms wait_ns lost_data changes_members leader_witness reaction_ms sentence
        """),
    events.FaultHealed: _event("receipt shown_by sentence"),
    events.FaultUnavailable: _event("sentence"),
    events.FaultFailed: _event(sentence=quote_error),
    events.FaultNotHealed: _event(sentence=quote_error),
    events.OperationCalled: _event("nodes took_ns"),
    events.ClockShifted: _event("nodes offset_ns rate log_bytes"),
    events.HealthAfterFault: _event("healthy"),
    events.StepReceipt: _event("step receipt shown_by"),
    events.FaultRulesAdded: _event("name rules"),
    events.FaultRulesRemoved: _event("name before"),
    events.SendersCut: _event("name links"),
    events.SendersJoined: _event("name"),
    events.UserRulesLifted: _event("rules purpose"),
    events.UserRulesRestored: _event(),
    events.MonitorHung: _event("still_s"),
    events.MonitorDied: _event("status"),
    events.MonitorStarted: _event("queue mode pid"),
    events.MonitorEnded: _event("packets disturbed"),
    events.KernelPathRefused: _event("why"),
    events.KernelPathEnded: _event("error"),
    events.MonitorFailed: _event(error=quote_error, traceback=_leave_out),
    events.ScriptNote: _event(text=_leave_out),
    events.ScriptRejected: _event("path", error=quote_error),
    events.RuleFailed: _event("rule", traceback=_leave_out),
    events.TriggerFailed: _event("trigger", error=quote_error),
    events.UnrecordedMessage: _event("how kind"),
    events.ClockBegan: _event("at_ns"),
    events.KillRequested: _event("name"),
    events.StartRequested: _event(),
    events.PacketsFlushed: _event("packets"),
    events.RulesPaused: _event(),
    events.RulesResumed: _event(),
    events.StopRequested: _event(),
    events.TriggerRemoved: _event("name"),
    events.MessagesReleased: _event("name", messages=_each(_leave_out)),
    events.MessagesTaken: _event("group"),
    events.MessageRedelivered: _event("message to", text=_leave_out),
    events.RuleAdded: _event("rule name rules"),
    events.RulesAdded: _event("rule rules"),
    events.RuleRemoved: _event("name rules"),
    events.RulesSet: _event("items rules"),
    events.TriggerFired: _event("trigger rules"),
    events.RulesHealed: _event("rules"),
    events.RulesLifted: _event("rules"),
    events.RulesRestored: _event("rules"),
    events.ScriptsLoaded: _event("rules"),
}
"""Every event also keeps the fields that ``_event`` names."""

MESSAGE_COLUMNS = {
    "meta": "key value",
    "channels": "id name system source target source_address target_address",
    "messages": """
        id time_ns kind source target term log_term log_index commit_index entries first_index last_index reject
        reject_hint context snapshot_index snapshot_term grp channel first_packet last_packet size verdict delivered
        action arrival late_ns copies_ns rules
        """,
    "forged": "id time_ns kind source target term log_term log_index commit_index reject packet delivered rule",
    "rewrites": "message rule",
    "entries": "message position part log_index term operation key value value_size request_id detail",
    "distinct_entries": "entry part message position log_index term operation key value value_size request_id detail",
    "entry_runs": "message position first_entry last_entry",
    "events": "time_ns kind channel text packet",
    "changes": "time_ns grp what node value packet",
    "states": "time_ns grp node term role commit_index match_index leader",
    "elections": "grp term candidate start_ns cause silent_ms end_ns winner votes pre_vote_ns",
    "violations": "id time_ns grp invariant sentence witnesses",
}
"""By table. ``shared_messages.py`` also decides which entries keep their key, value and detail."""
