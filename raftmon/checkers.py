"""Histories and checkers, usable without a cluster and without the rest of raftmon::

    from raftmon.checkers import RegisterChecker, check_safely, read_history

    result = check_safely(RegisterChecker(), read_history("history.jsonl"), timeout_s=60)
    print(result.valid, result.sentence)

To write a checker, give an object a ``name`` and a method ``check(history) -> Result``
(docs/reference/checkers.md). To write a model, define ``initial()`` and ``step(state, operation)``.
``Linearizable(model)`` turns the model into a checker.
"""

from __future__ import annotations

from raftmon.driver.checkers.assumptions import Assumptions
from raftmon.driver.checkers.base import Checker, Counterexample, Result, Valid, combine
from raftmon.driver.checkers.linearizability.linearizable import Linearizable
from raftmon.driver.checkers.linearizability.model import ILLEGAL, Model, NondeterministicModel
from raftmon.driver.checkers.linearizability.models import MODELS, Counter, FifoQueue, KeyValue, Lock, SetModel
from raftmon.driver.checkers.linearizability.register_models import CasRegister, MultiRegister, Register
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.registry import CHECKERS, CheckerKind, checker
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.checkers.selection import checkers_for, checkers_for_history
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.histories.synthetic import Deed, simulate
from raftmon.driver.histories.writers import write_history

__all__ = [
    "CHECKERS",
    "ILLEGAL",
    "MODELS",
    "Assumptions",
    "CasRegister",
    "Checker",
    "CheckerKind",
    "Counter",
    "Counterexample",
    "Deed",
    "FifoQueue",
    "History",
    "KeyValue",
    "Linearizable",
    "Lock",
    "Model",
    "MultiRegister",
    "NondeterministicModel",
    "Operation",
    "Outcome",
    "Register",
    "RegisterChecker",
    "Result",
    "SetModel",
    "Valid",
    "check_safely",
    "checker",
    "checkers_for",
    "checkers_for_history",
    "combine",
    "read_history",
    "simulate",
    "write_history",
]
