"""Checks transfers between accounts: every read must show the same total, and no account may be overdrawn.

This is Jepsen's ``bank``. Operations: ``f="transfer"``, ``value`` ``{"from": a, "to": b, "amount": n}``; ``f="read"``,
``value`` ``{account: balance}`` of all accounts, read in one transaction (or a list of the balances of accounts 0, 1,
…, as in older tests of Jepsen). Transfers that are called ``insert``, ``update`` and ``delete`` open and close
accounts, which may then be overdrawn (YugabyteDB's ``bank-improved``).

A ledger (Stolon's) has no reads: ``f="transfer"``, ``key`` the account, ``value`` the amount paid in, negative for a
withdrawal. A withdrawal must fail if the account does not have the amount.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from raftmon.driver.checkers.base import ONLY_IF, Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.histories.history import History, is_number
from raftmon.driver.histories.operation import Operation


class Bank:
    """Checks that reads show a constant total, and that no account is overdrawn.

    ``total`` and ``accounts`` are those of the new bank. By default, they are taken from the reads: the accounts that
    most reads show, and the total of the first complete read in order of return. A wrong total is still found then, but
    the wrong read may be reported as the right one.

    Anomalies: *wrong-total*, *negative-balance* (unless ``negative_allowed``), *nil-balance*, *missing-account*,
    *unexpected-account*, *unreadable*, *double-spend* (in a ledger). ``details``: ``total``, ``accounts``, ``reads``.
    """

    name = "bank"

    def __init__(
        self, total: int | None = None, accounts: Iterable[Any] | None = None, *, negative_allowed: bool = False
    ) -> None:
        self._total = total
        self._accounts = None if accounts is None else {str(account) for account in accounts}
        self._negative_allowed = negative_allowed

    def check(self, history: History) -> Result:
        """Check every read of the history."""
        found = Findings()
        reads = sorted((one for one in history.operations if one.f == "read" and one.ok), key=lambda one: one.last_ns)
        balances = [(read, shown) for read in reads if (shown := _balances(read, found)) is not None]
        accounts, total = self._accounts, self._total
        moving = not history.functions().isdisjoint(("insert", "delete"))
        payments = _ledger(history, found)
        if accounts is None:
            often = Counter(frozenset(shown) for _, shown in balances)
            accounts = set(often.most_common(1)[0][0]) if often else set()
        for operation, shown in balances:
            missing, more = accounts - shown.keys(), shown.keys() - accounts
            empty = [account for account, balance in shown.items() if balance is None]
            for name, some, words in (
                ("missing-account", () if moving else missing, "a read lacks {}"),
                ("unexpected-account", () if moving else more, "a read shows {}, never opened"),
                ("nil-balance", empty, "a read shows no balance for {}"),
            ):
                if some:
                    found.add(name, words.format(", ".join(sorted(some))), [operation])
            if empty or ((missing or more) and not moving):
                continue
            amount = sum(shown.values())
            total = amount if total is None else total
            if amount != total:
                sentence = f"the accounts {_text(shown)} hold {amount} together, not {total}"
                found.add("wrong-total", sentence, [operation], total=amount)
            below = {account: balance for account, balance in shown.items() if balance < 0}
            if below and not self._negative_allowed and not moving:
                found.add("negative-balance", f"overdrawn: {_text(below)}", [operation])
        result = found.result(
            self.name,
            good=f"each of {len(reads)} reads shows the whole of {total}"
            if reads
            else f"{payments} payments, and no account paid out what it did not hold",
            details={"total": total, "accounts": sorted(accounts), "reads": len(reads)},
            unknown=None if reads or payments else "no read succeeded, so the balances are unknown",
        )
        wandering = found.counts.keys() <= {"missing-account", "unexpected-account"} and self._accounts is None
        if found.counts and wandering and len({sum(shown.values()) for _, shown in balances}) == 1:
            result.details[ONLY_IF] = (
                "accounts come and go from read to read, and every read shows the same total: if transfers open and "
                "close accounts that is right, if not name the checker (--checker bank)"
            )
        return result


def _ledger(history: History, found: Findings) -> int:
    """Return the number of payments. Add a finding if more was withdrawn than can have been in an account."""
    count = 0
    for account, operations in history.by_key().items():
        paid = [one for one in operations if one.f == "transfer" and is_number(one.value) and one.value]
        paid = [one for one in paid if (one.ok if one.value < 0 else not one.failed)]
        count += len(paid)
        balance = sum(one.value for one in paid)
        if balance < 0:
            words = f"{-balance} more was taken out of account {account} than can have been there"
            found.add("double-spend", words, [one for one in paid if one.value < 0][-20:], key=account)
    return count


def _text(balances: Mapping[str, Any]) -> str:
    return ", ".join(f"{account}={balance}" for account, balance in sorted(balances.items()))


def _balances(operation: Operation, found: Findings) -> dict[str, Any] | None:
    value = dict(enumerate(operation.value)) if isinstance(operation.value, list | tuple) else operation.value
    if isinstance(value, Mapping) and all(balance is None or is_number(balance) for balance in value.values()):
        return {str(account): balance for account, balance in value.items()}
    sentence = f"a read gave {operation.value!r}, which is no mapping of accounts to numbers"
    found.add("unreadable", sentence, [operation])
    return None
