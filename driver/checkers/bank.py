"""Checks transfers between accounts: every read must show the same total, and no account may be overdrawn.

This is Jepsen's ``bank``. Operations: ``f="transfer"``, ``value`` ``{"from": a, "to": b, "amount": n}``; ``f="read"``,
``value`` ``{account: balance}`` of all accounts, read in one transaction (or a list of the balances of accounts 0, 1,
…, as in older tests of Jepsen). Transfers that are called ``insert``, ``update`` and ``delete`` open and close
accounts, which may then be overdrawn (YugabyteDB's ``bank-improved``).

A run's final read has ``extra`` ``{"opening_balance": n}``. Its balances must be those that the transfers lead to.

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
    *unexpected-account*, *unreadable*, *lost-transfer* (in a final read), *double-spend* (in a ledger). ``details``:
    ``total``, ``accounts``, ``reads``.
    """

    name = "bank"

    def __init__(
        self, total: int | None = None, accounts: Iterable[Any] | None = None, *, negative_allowed: bool = False
    ) -> None:
        self._total = total
        self._accounts = None if accounts is None else {str(account) for account in accounts}
        self._negative_allowed = negative_allowed

    def check(self, history: History) -> Result:
        """Check that every read shows the same accounts and the same total, and that none is overdrawn."""
        findings = Findings()
        reads = sorted(
            (operation for operation in history.operations if operation.f == "read" and operation.ok),
            key=lambda operation: operation.last_ns,
        )
        snapshots = [(read, balances) for read in reads if (balances := _parse_balances(read, findings)) is not None]
        accounts = self._accounts
        total = self._total
        accounts_change = not history.functions().isdisjoint(("insert", "delete"))
        payments = _check_ledger(history, findings)
        if accounts is None:
            # Assume the accounts that most reads show.
            account_sets = Counter(frozenset(balances) for _, balances in snapshots)
            accounts = set(account_sets.most_common(1)[0][0]) if account_sets else set()

        for operation, balances in snapshots:
            expected_accounts = set(balances) if accounts_change else accounts
            if not _check_accounts(operation, balances, expected_accounts, findings):
                continue

            amount = sum(balances.values())
            total = amount if total is None else total
            if amount != total:
                sentence = f"the accounts {_format_balances(balances)} hold {amount} together, not {total}"
                findings.add("wrong-total", sentence, [operation], total=amount)
            overdrawn = {account: balance for account, balance in balances.items() if balance < 0}
            if overdrawn and not self._negative_allowed and not accounts_change:
                findings.add("negative-balance", f"overdrawn: {_format_balances(overdrawn)}", [operation])
            _check_final_balances(operation, balances, history, findings)

        if reads:
            good = f"each of {len(reads):,} reads shows the whole of {total}"
        else:
            good = f"{payments:,} payments, and no account paid out what it did not hold"
        result = findings.result(
            self.name,
            good=good,
            details={"total": total, "accounts": sorted(accounts), "reads": len(reads)},
            unknown=None if reads or payments else "no read succeeded, so the balances are unknown",
        )

        only_accounts_differ = (
            findings.counts.keys() <= {"missing-account", "unexpected-account"} and self._accounts is None
        )
        if findings.counts and only_accounts_differ and len({sum(balances.values()) for _, balances in snapshots}) == 1:
            result.details[ONLY_IF] = (
                "accounts come and go from read to read, and every read shows the same total: if transfers open and "
                "close accounts that is right, if not name the checker (--checker bank)"
            )
        return result


def _check_accounts(read: Operation, balances: dict[str, Any], accounts: set[str], findings: Findings) -> bool:
    """Whether a read shows exactly these accounts, each with a balance. Otherwise add findings."""
    missing = sorted(accounts - balances.keys())
    unexpected = sorted(balances.keys() - accounts)
    empty = sorted(account for account, balance in balances.items() if balance is None)
    if missing:
        findings.add("missing-account", f"a read lacks {', '.join(missing)}", [read])
    if unexpected:
        findings.add("unexpected-account", f"a read shows {', '.join(unexpected)}, never opened", [read])
    if empty:
        findings.add("nil-balance", f"a read shows no balance for {', '.join(empty)}", [read])
    return not (missing or unexpected or empty)


def _check_final_balances(read: Operation, balances: dict[str, Any], history: History, findings: Findings) -> None:
    """Check that each balance of a final read results from all acknowledged transfers, and some of unknown outcome.

    A lost transfer leaves the total as it was, so no other check finds it.
    """
    opening_balance = (read.extra or {}).get("opening_balance")
    # An earlier workload of a test may have opened the accounts with another balance.
    if opening_balance is None or opening_balance * len(balances) != sum(balances.values()):
        return

    possible = {account: {opening_balance} for account in balances}
    last_transfers: dict[str, Operation] = {}
    for transfer in history.operations:
        if transfer.f != "transfer" or transfer.failed or transfer.call_ns > read.end_ns:
            continue
        is_certain = transfer.ok and transfer.end_ns < read.call_ns
        amount = transfer.value["amount"]
        for account, change in ((transfer.value["from"], -amount), (transfer.value["to"], amount)):
            if account not in possible:
                continue
            changed = {balance + change for balance in possible[account]}
            possible[account] = changed if is_certain else changed | possible[account]
            last_transfers[account] = transfer

    for account, balance in balances.items():
        if balance not in possible[account]:
            nearest = min(possible[account], key=lambda expected: abs(expected - balance))
            sentence = f"{account} holds {balance} at the end, but its transfers lead to {nearest}"
            involved = [last_transfers[account], read] if account in last_transfers else [read]
            findings.add("lost-transfer", sentence, involved)
            return


def _check_ledger(history: History, findings: Findings) -> int:
    """Return the number of payments. Add a finding if more was withdrawn than can have been in an account."""
    count = 0
    for account, operations in history.by_key().items():
        payments = [
            operation
            for operation in operations
            if operation.f == "transfer" and is_number(operation.value) and operation.value
        ]
        # The most favourable case: only certain withdrawals, but all possible deposits.
        withdrawals = [payment for payment in payments if payment.value < 0]
        payments = [payment for payment in payments if (payment.ok if payment.value < 0 else not payment.failed)]
        count += len(payments)
        balance = sum(payment.value for payment in payments)
        if balance < 0:
            sentence = f"{-balance} more was taken out of account {account} than can have been there"
            last_withdrawals = [withdrawal for withdrawal in withdrawals if withdrawal.ok][-20:]
            findings.add("double-spend", sentence, last_withdrawals, key=account)
    return count


def _format_balances(balances: Mapping[str, Any]) -> str:
    return ", ".join(f"{account}={balance}" for account, balance in sorted(balances.items()))


def _parse_balances(operation: Operation, findings: Findings) -> dict[str, Any] | None:
    """Return ``{account: balance}`` of a read, whose value is a map or a list. Else add a finding and return None."""
    value = dict(enumerate(operation.value)) if isinstance(operation.value, list | tuple) else operation.value
    if isinstance(value, Mapping) and all(balance is None or is_number(balance) for balance in value.values()):
        return {str(account): balance for account, balance in value.items()}

    sentence = f"a read gave {operation.value!r}, which is not a mapping of accounts to numbers"
    findings.add("unreadable", sentence, [operation])
    return None
