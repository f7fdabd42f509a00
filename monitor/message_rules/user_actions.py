"""Turns the result of a user's ``message(view)`` into the actions to carry out."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from raftmon.monitor.message_rules.bound_rule import trigger_of
from raftmon.monitor.rules.actions import kinds
from raftmon.monitor.rules.actions.effects import check_node
from raftmon.monitor.rules.language import write_action
from raftmon.setup.errors import InputError

FATES = kinds.Accept | kinds.Drop | kinds.Delay | kinds.Duplicate | kinds.Hold | kinds.RewriteMessage
"""The actions that decide what happens to the message. They end the evaluation of the rules."""

SIDE_EFFECTS = kinds.Forge | kinds.Replay | kinds.Kill | kinds.Pause | kinds.Release
"""The actions that leave the message to the next rule."""


def collect_actions(result: object, assigned: Mapping[str, Any], hosts: Sequence[str]) -> list[kinds.Action]:
    """Return the actions that a user's ``message(view)`` returned: its side effects, then at most one fate.

    A fate decides what happens to the message, as drop does. ``assigned`` are the fields that the function changed in
    its view, which mean a rewrite. ``hosts`` are the known ones, if not empty. Raises InputError for other results.
    """
    items = result if isinstance(result, list | tuple) else [result]
    side_effects: list[kinds.Action] = []
    fates: list[kinds.Action] = []
    for item in items:
        if isinstance(item, FATES):
            fates.append(item)
        elif isinstance(item, SIDE_EFFECTS):
            _check_side_effect(item, hosts)
            side_effects.append(item)
        elif item is not None:
            raise InputError(
                f"message(view) returned {item!r}; return accept(), drop(), delay(ms), duplicate(), hold(), release(), "
                "rewrite(commit=0), replay(when), kill(node), pause(node), forge(kind), a list of them, or None"
            )

    if assigned:
        fates = [_rewrite_assigned(assigned), *(fate for fate in fates if not isinstance(fate, kinds.Accept))]
    if len(fates) > 1:
        raise InputError(
            f"message(view) wants to {' and to '.join(map(write_action, fates))}: choose one of accept, drop, delay, "
            "duplicate, hold and rewrite for a message"
        )
    return side_effects + fates


def _rewrite_assigned(assigned: Mapping[str, Any]) -> kinds.RewriteMessage:
    for name in ("keys", "values"):
        if name in assigned:
            raise InputError(f"view.{name} cannot be assigned: write return rewrite({name.removesuffix('s')}=...)")
    return kinds.RewriteMessage.of(**assigned)


def _check_side_effect(action: kinds.Action, hosts: Sequence[str]) -> None:
    """Raise InputError if a replay has an invalid trigger, or if a kill or pause names an unknown node."""
    if isinstance(action, kinds.Replay):
        trigger_of(action, tuple(hosts))
    check_node(action, hosts)
