"""Reports and pages of etcd's robustness tests, as its main branch writes them."""

import json

import pytest

from raftmon.checkers import check_safely, checkers_for_history, combine
from raftmon.driver.histories.readers.etcd_robustness import add_reported, is_described_by_etcd, parse_etcd_description
from raftmon.driver.histories.readers.events import Events
from raftmon.driver.histories.readers.formats import read_history


def put(key, value, condition=None):
    step = {"Type": "put-operation", "Put": {"Key": key, "Value": {"Value": value}, "LeaseID": 0}}
    conditions = [] if condition is None else [{"Key": key, "ExpectedRevision": condition, "ExpectedVersion": 0}]
    return {"Type": "txn", "Txn": {"Conditions": conditions, "OperationsOnSuccess": [step], "OperationsOnFailure": []}}


def done(revision, failure=False):
    return {
        "Txn": {"Failure": failure, "Results": [] if failure else [{"KVs": None, "Count": 0, "Deleted": 0}]},
        **told(revision),
    }


def told(revision):
    return {
        "ClientError": "",
        "Revision": revision,
        "member-id": "ab",
        "Persisted": False,
        "PersistedRevision": 0,
        "Error": "",
    }


def listed(start, end, revision, *items, at=0):
    asked = {"Type": "range", "Range": {"Start": start, "End": end, "Limit": 0, "KeysOnly": False, "Revision": at}}
    found = [{"Key": key, "Value": {"Value": value}, "ModRevision": mod, "Version": 1} for key, value, mod in items]
    return asked, {"Range": {"KVs": found, "Count": len(found)}, **told(revision)}


def judged(tmp_path, *operations):
    folder = tmp_path / "client-1"
    folder.mkdir()
    rows = [
        {
            "ClientId": 1,
            "Input": asked,
            "Call": 10 * place,
            "Output": answer,
            "Return": 10 * place + 5,
            "Metadata": answer,
        }
        for place, (asked, answer) in enumerate(operations)
    ]
    (folder / "operations.json").write_text("\n".join(json.dumps(row, indent=2) for row in rows))
    history = read_history(tmp_path)
    results = [check_safely(one, history) for one in checkers_for_history(history)]
    return history, combine(results).value, " ".join(result.sentence for result in results)


def test_an_answered_request_of_today_is_answered(tmp_path):
    history, verdict, _ = judged(tmp_path, (put("a", "1"), done(2)), listed("a", "", 2, ("a", "1", 2)))
    assert [(one.f, one.key, one.value, one.outcome.value) for one in history] == [
        ("write", "a", "1", "ok"),
        ("read", "a", "1", "ok"),
    ]
    assert verdict == "valid"


def test_a_long_value_is_its_hash_wherever_it_stands(tmp_path):
    long = "01234567890123456789"
    read, answer = listed("a", "", 2, ("a", "", 2))
    answer["Range"]["KVs"][0]["Value"] = {"Hash": 2945867837}
    history, verdict, _ = judged(tmp_path, (put("a", long), done(2)), (read, answer))
    assert ([one.value for one in history], verdict) == (["hash 2945867837"] * 2, "valid")


LOG = ((put("a", "1"), done(2)), (put("b", "2"), done(3)), (put("a", "3", 2), done(4)))


@pytest.mark.parametrize(
    ("last", "words"),
    [
        (listed("a", "c", 4, ("a", "3", 4), ("b", "2", 3)), None),
        (listed("a", "c", 4, ("a", "1", 2), ("b", "2", 3), at=3), None),
        (listed("a", "c", 4, ("a", "1", 2), ("b", "2", 3)), "stale"),
        (listed("a", "c", 4, ("a", "3", 4)), "lost"),
        (listed("a", "c", 4, ("a", "9", 4), ("b", "2", 3)), "wrong-value"),
        (listed("a", "c", 4, ("a", "3", 4), ("b", "2", 3), ("bb", "2", 3)), "phantom"),
        (listed("a", "c", 3, ("a", "1", 2), ("b", "2", 3)), "revision-back"),
        ((put("b", "5", 2), done(5)), "condition"),
        ((put("b", "5", 3), done(4, failure=True)), "condition"),
        ((put("b", "5", 2), done(4, failure=True)), None),
        ((put("b", "5"), done(4)), "revision-twice"),
    ],
)
def test_lists_and_transactions_are_held_against_the_log(tmp_path, last, words):
    _, verdict, said = judged(tmp_path, *LOG, listed("a", "c", 4, ("a", "3", 4), ("b", "2", 3)), last)
    assert verdict == ("valid" if words is None else "invalid"), said
    assert words is None or words in said


def test_a_request_without_an_answer_may_have_made_a_missing_revision(tmp_path):
    lost = (put("a", "2"), {"Revision": 0, "Persisted": False, "PersistedRevision": 0, "Error": "timeout"})
    _, verdict, said = judged(tmp_path, (put("a", "1"), done(2)), lost, listed("a", "b", 3, ("a", "2", 3)))
    assert verdict == "valid", said


def event_of(description):
    events = Events()
    add_reported(events, [(1, {**parse_etcd_description(description), "Call": 1, "Return": 2}, 0, "")])
    return events.f_names.objects[events.f[0]], events.keys.objects[events.key[0]], events.value[-1], events.rare[0]


@pytest.mark.parametrize(
    ("description", "f", "value", "fields"),
    [
        ('get("k") -> nil, rev: 1', "read", None, {"revision": 1}),
        ('put("k", <hash:29>) -> ok, rev: 3', "write", "hash 29", {"revision": 3, "changes": [["k", "hash 29"]]}),
        ('put("k", "4") -> err: "failed"', "write", "4", {"requested": [["k", "4"]]}),
        ('delete("k") -> deleted: 1, rev: 5', "delete", None, {"changes": [["k", None]]}),
        ('delete("k") -> deleted: 0, rev: 5', "delete", None, {"changes": []}),
        ('guaranteedUpdate("k", "8", mod_rev=7) -> success(ok), rev: 8', "write", "8", {"expected": [["k", 7]]}),
        ('guaranteedUpdate("k", "8", mod_rev=7) -> failure("9"), rev: 8', "write", "8", {"succeeded": False}),
        (
            'if(mod_rev(k)==1).then(put("k", "2")).else(get("k")) -> success(ok), rev: 2',
            "write",
            "2",
            {"expected": [["k", 1]]},
        ),
    ],
)
def test_descriptions_of_its_pages_are_read_back(description, f, value, fields):
    found = event_of(description)
    assert found[:3] == (f, "k", value)
    assert {name: found[3].get(name) for name in fields} == fields


def test_a_page_of_its_history_is_judged(tmp_path):
    said = (
        'put("/a/1", "1") -> ok, rev: 2',
        'guaranteedCreate("/a/2", "2") -> success(ok), rev: 3',
        'list("/a/") -> [/a/1:"1",/a/2:"2"], count: 2, rev: 3',
        'list("/a/", limit=1) -> [/a/1:"1"], count: 2, rev: 3',
    )
    assert [is_described_by_etcd(text) for text in said] == [False, True, True, True]
    for last, verdict in ((said[3], "valid"), ('list("/a/") -> [/a/1:"1"], count: 1, rev: 3', "invalid")):
        rows = [
            {"ClientId": 0, "Start": 10 * place, "End": 10 * place + 5, "Description": text}
            for place, text in enumerate((*said[:3], last))
        ]
        data = json.dumps({"Partitions": [{"History": rows}]})
        page = f"<html><title>Porcupine</title><script>const data = {data}\n</script>"
        (tmp_path / "history.html").write_text(page)
        history = read_history(tmp_path / "history.html")
        assert combine(check_safely(one, history) for one in checkers_for_history(history)).value == verdict
